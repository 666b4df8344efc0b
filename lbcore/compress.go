package lbcore

import (
	"sync/atomic"

	"github.com/tandem-lb/tandem/lbcore/internal/compress"
)

// CompressionConfig says which responses are compressed, for clients that accept this. Responses that are
// compressed already, partial, a stream of events, or marked no-transform are never compressed.
type CompressionConfig struct {
	// Algorithms lists any of "gzip", "br" and "zstd", in order of preference.
	Algorithms []string
	// Types are the media types to compress, such as "text/html". A type may begin or end with the wildcard "*".
	Types []string
	// MinSize is the size in bytes from which responses are compressed. Responses of unknown size are compressed,
	// too.
	MinSize int64
}

// rule compiles the configuration. It returns nil if c is nil.
func (c *CompressionConfig) rule() (*compress.Rule, error) {
	if c == nil {
		return nil, nil
	}
	return compress.New(c.Algorithms, c.Types, c.MinSize)
}

// CompressionCounters count the work of compression. They only grow.
type CompressionCounters struct {
	Answers           uint64 // responses that were compressed
	Full              uint64 // responses left uncompressed because all encoders were in use, or memory was low
	BytesIn, BytesOut uint64 // bytes of the bodies before and after compression
}

// compressCounts holds one loop's part of the CompressionCounters.
type compressCounts struct {
	responses, full, in, out atomic.Uint64
}

func (c *CompressionCounters) add(n *compressCounts) {
	c.Answers += n.responses.Load()
	c.Full += n.full.Load()
	c.BytesIn += n.in.Load()
	c.BytesOut += n.out.Load()
}
