package conntrack

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
)

// piecesPerPause is how many pieces of a dump take the processor for about three milliseconds.
const piecesPerPause = 8

// EachTranslated calls f for the entries whose source or destination is translated, until ctx ends. It looks in the calling
// thread's network namespace. It pauses now and then, so that threads of the same real-time priority get the processor.
func EachTranslated(ctx context.Context, f func(Entry)) error {
	// A request would make the kernel load connection tracking, on a host that has no use for it.
	count, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
	if errors.Is(err, os.ErrNotExist) || string(bytes.TrimSpace(count)) == "0" {
		return nil
	}
	d, err := OpenDump() // which says why the kernel must not select the entries
	if err != nil {
		return err
	}
	defer d.Close()
	each := func(body []byte) {
		if e, ok := parseEntry(body); ok && (e.Backend != e.Service || e.Source != e.Client) {
			f(e)
		}
	}
	for pieces := 1; ctx.Err() == nil; pieces++ {
		if err := d.nextMessages(each); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if pieces%piecesPerPause == 0 {
			time.Sleep(time.Millisecond)
		}
	}
	return fmt.Errorf("conntrack: dump: %w", ctx.Err())
}
