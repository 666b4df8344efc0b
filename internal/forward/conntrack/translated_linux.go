package conntrack

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	attrStatusMask  = 26
	statusSourceNAT = 1 << 4

	// piecesPerPause is how many pieces of a dump take the processor for about a millisecond.
	piecesPerPause = 8
)

// EachTranslated calls f for the entries whose source or destination is translated, until ctx ends. It looks in the calling
// thread's network namespace. Before Linux 5.15 the kernel cannot select these entries, and f gets each one twice.
func EachTranslated(ctx context.Context, f func(Entry)) error {
	// A request would make the kernel load connection tracking, on a host that has no use for it.
	count, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
	if errors.Is(err, os.ErrNotExist) || string(bytes.TrimSpace(count)) == "0" {
		return nil
	}
	each := func(body []byte) {
		if e, ok := parseEntry(body); ok && (e.Backend != e.Service || e.Source != e.Client) {
			f(e)
		}
	}
	if err := dumpByStatus(ctx, statusSourceNAT, statusSourceNAT|statusDestNAT, each); err != nil {
		return err
	}
	return dumpByStatus(ctx, statusDestNAT, statusDestNAT, each)
}

// dumpByStatus reads the entries that have this status in the bits of the mask. It pauses now and then, so that threads of
// the same real-time priority get the processor.
func dumpByStatus(ctx context.Context, status, mask uint32, f func(body []byte)) error {
	s, err := openSocket()
	if err != nil {
		return err
	}
	defer s.Close()
	var r request
	r.begin(msgGet, unix.NLM_F_DUMP, netip.Addr{})
	r.uint32(attrStatus, status)
	r.uint32(attrStatusMask, mask)
	if _, err := unix.Write(s.fd, r.finish()); err != nil {
		return fmt.Errorf("conntrack: dump: %w", err)
	}
	for d, pieces := (Dump{s}), 1; ctx.Err() == nil; pieces++ {
		if err := d.nextMessages(f); err == io.EOF {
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
