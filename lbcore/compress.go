package lbcore

import (
	"sync/atomic"

	"github.com/tandem-lb/tandem/lbcore/internal/compress"
)

// CompressionConfig says which responses are compressed, for clients that accept this. Responses that are
// compressed already, partial, a stream of events, or marked no-transform are never compressed.
type CompressionConfig struct {
	// Algorithms are some of "gzip", "br" and "zstd", the preferred first.
	Algorithms []string
	// Types are media types, such as "text/html". One "*" at the end or the start stands for any text.
	Types []string
	// MinSize is the size in bytes from which responses are compressed. Responses of unknown size are compressed,
	// too.
	MinSize int64
}

// rule returns nil for a nil configuration.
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

// compressCounts are written by one loop.
type compressCounts struct {
	responses, full, in, out atomic.Uint64
}

func (c *CompressionCounters) add(n *compressCounts) {
	c.Answers += n.responses.Load()
	c.Full += n.full.Load()
	c.BytesIn += n.in.Load()
	c.BytesOut += n.out.Load()
}
