// Package discovery follows the addresses of backends that the configuration gives by name.
//
// A [Source] finds them, and has a package of its own below this one. A [Watcher] runs one watch for each name, and
// keeps the results. A failing source must not take a backend away. Hence these rules:
//
//   - An answer is valid for its time to live, but at least MinTTL and at most MaxTTL.
//   - If a source fails or does not answer, nothing changes, however long that lasts.
//     Health checks find out which of the known addresses serve.
//   - If only the IPv4 or only the IPv6 addresses can be looked up, those of the other kind stay as they were.
//   - If a source says that a name does not exist or has no address, the name keeps its
//     addresses until that answer has been the same for Forget.
//   - A name that stands for one address keeps it while the answers contain it.
package discovery

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
)

// Source finds the backends behind a name.
type Source interface {
	// Watch reports whole lists or errors, the first at once, until ctx ends. What it remembers about the name ends with it.
	Watch(ctx context.Context, name string, report func(Answer, error))
}

// Bounds.
const (
	MinTTL   = time.Second      // between two lookups of one name, at least
	MaxTTL   = 5 * time.Minute  // between two lookups of one name, at most
	Forget   = time.Minute      // how long the answer must be "no such name" before the addresses go
	MaxAddrs = 1000             // of one name; more are ignored
	maxPause = 30 * time.Second // between lookups that fail
)

// ErrNone says that a source answered, but that the name has no address.
var ErrNone = errors.New("there is no address of that name")

// Target is one result of a lookup: an address, and with SRV records also a port and a weight.
type Target struct {
	Addr   netip.Addr
	Port   uint16 // 0: use the configured port
	Weight int    // 0: use the configured weight
	Backup bool   // gets requests only while no other backend is up
}

// Answer is the answer of a source.
type Answer struct {
	Targets []Target
	TTL     time.Duration
	// No4 and No6 say that the lookup of the IPv4 or IPv6 addresses has failed, so that the known ones stay.
	No4, No6 bool
	// NoBackups says that the lookup of a backup has failed, so that the known backups stay.
	NoBackups bool
}

// Poll is the loop of a watch. It repeats lookup when an answer has expired, and with growing pauses after failures.
func Poll(ctx context.Context, lookup func() (Answer, error), report func(Answer, error)) {
	retry := backoff.Backoff{Min: MinTTL, Max: maxPause}
	for {
		a, err := lookup()
		if ctx.Err() != nil {
			return
		}
		report(a, err)
		pause := min(max(a.TTL, MinTTL), MaxTTL)
		switch {
		case err != nil && !errors.Is(err, ErrNone), len(a.Targets) == 0 && a.TTL == 0:
			pause = retry.Next()
		case len(a.Targets) == 0, a.No4, a.No6, a.NoBackups:
			pause = min(pause, maxPause)
		default:
			retry.Reset()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}
