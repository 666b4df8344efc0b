package ipc

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
)

// Counts carries the counts of limits by source between a proxy and control, in both directions. Control sends it only after
// ProxyState.SharesCounts, and a proxy only after it has received one.
type Counts struct {
	Spent   SourceCounts `json:"spent,omitempty"`   // to control: see lbcore's CollectSpent
	Buckets SourceCounts `json:"buckets,omitempty"` // nanoseconds until each is full, at least
	// Open are the connections of each source. To control: at this proxy. To a proxy: at other balancers, if HasOpen.
	Open    SourceCounts `json:"open,omitempty"`
	HasOpen bool         `json:"has_open,omitempty"`

	Together bool `json:"together,omitempty"`  // to a proxy, with HasOpen: other balancers get new clients too, and need Open
	WantsAll bool `json:"wants_all,omitempty"` // to control: the proxy has new limits, and needs all buckets
}

func (*Counts) kind() Kind { return kindCounts }

// MaxCounts limits Spent and Open, and MaxBuckets limits Buckets.
const (
	MaxCounts  = 4096
	MaxBuckets = 1 << 16
)

// SourceCount is an lbcore.SourceCount.
type SourceCount struct {
	Limit  uint64
	Source [16]byte
	Value  int64
}

// SourceCounts are written as base64 of: limit 8 · source 16 · value 8, for each. Balancers of different versions
// exchange them, so that never changes.
type SourceCounts []SourceCount

const sourceCountSize = 32

// MarshalText implements encoding.TextMarshaler.
func (cs SourceCounts) MarshalText() ([]byte, error) {
	b := make([]byte, 0, len(cs)*sourceCountSize)
	for _, c := range cs {
		b = append(binary.BigEndian.AppendUint64(b, c.Limit), c.Source[:]...)
		b = binary.BigEndian.AppendUint64(b, uint64(c.Value))
	}
	return base64.StdEncoding.AppendEncode(nil, b), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (cs *SourceCounts) UnmarshalText(text []byte) error {
	b, err := base64.StdEncoding.AppendDecode(nil, text)
	if err != nil || len(b)%sourceCountSize != 0 || len(b) > MaxBuckets*sourceCountSize {
		return errors.New("counts of sources that cannot be read")
	}
	for *cs = nil; len(b) > 0; b = b[sourceCountSize:] {
		*cs = append(*cs, SourceCount{binary.BigEndian.Uint64(b), [16]byte(b[8:24]), int64(binary.BigEndian.Uint64(b[24:]))})
	}
	return nil
}
