package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// Bounds of a snapshot, the file that keeps the addresses of members across a restart; see Config.Snapshot.
const (
	maxSnapshot      = 32               // addresses in a snapshot
	maxSnapshotBytes = 4096             // the file's size limit; a valid snapshot has at most 1600 bytes
	snapshotInterval = 10 * time.Second // time between two checks for changes
	firstSnapshot    = time.Second      // replaces snapshotInterval until this process has written a snapshot
	snapshotRefresh  = time.Hour        // the snapshot is rewritten after this time, even without a change
	snapshotAge      = keepFailed       // an older snapshot is ignored: it may lead into another cluster
)

// snapshotHead begins the first line of a snapshot, which ends with the Unix time in seconds. Each other line is the
// address and port at which a member gossips.
const snapshotHead = "tandem members 1 "

func encodeSnapshot(addrs []netip.AddrPort, now time.Time) []byte {
	b := strconv.AppendInt([]byte(snapshotHead), now.Unix(), 10)
	b = append(b, '\n')
	for _, p := range addrs {
		b = append(p.AppendTo(b), '\n')
	}
	return b
}

// decodeSnapshot accepts only what encodeSnapshot could have written, except for white space at the end.
func decodeSnapshot(b []byte) (addrs []netip.AddrPort, written time.Time, err error) {
	if len(b) > maxSnapshotBytes {
		return nil, written, fmt.Errorf("it has more than %d bytes", maxSnapshotBytes)
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	stamp, ok := strings.CutPrefix(lines[0], snapshotHead)
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	if !ok || err != nil {
		return nil, written, fmt.Errorf("it does not begin with %q and a time", snapshotHead)
	}
	if len(lines)-1 > maxSnapshot {
		return nil, written, fmt.Errorf("it has more than %d members", maxSnapshot)
	}
	for i, line := range lines[1:] {
		addr, err := netip.ParseAddrPort(line)
		if err != nil || !reachable(addr) {
			return nil, written, fmt.Errorf("line %d: %q is not an address and port that others can reach", i+2, line)
		}
		addrs = append(addrs, addr)
	}
	return addrs, time.Unix(seconds, 0), nil
}

// loadMembers returns the addresses in the snapshot file, or nil if there is no usable snapshot.
func (c *Cluster) loadMembers() []netip.AddrPort {
	s := c.snapshotStore()
	if s == nil {
		return nil
	}
	addrs, err := loadSnapshot(s, time.Now(), c.cfg.Meta.Role == RoleAgent && len(c.cfg.Keys) > 0)
	if errors.Is(err, errBadSnapshot) {
		c.damaged = append(c.damaged, err)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // no snapshot has been written yet
	case err != nil:
		c.log.Warn("the snapshot of members is ignored; the seeds are still tried", "path", s.name(), "err", err)
	case len(addrs) > 0:
		c.log.Info("members of an earlier run are tried too", "path", s.name(), "members", len(addrs))
	}
	return addrs
}

var errBadSnapshot = errors.New("the file of members is cut or damaged")

// DamagedFiles returns an error for each stored file that Open could not decode: the key ring and the snapshot of
// members. The Cluster runs without their contents.
func (c *Cluster) DamagedFiles() []error { return slices.Clone(c.damaged) }

// loadSnapshot reads the addresses in a snapshot. It refuses a snapshot older than snapshotAge, unless anyAge is set.
// anyAge is for an agent with a gossip key, since the key keeps that agent out of other clusters.
func loadSnapshot(s store, now time.Time, anyAge bool) ([]netip.AddrPort, error) {
	b, err := s.load()
	if err != nil {
		return nil, err
	}
	addrs, written, err := decodeSnapshot(b)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errBadSnapshot, err)
	}
	if age := now.Sub(written); age > snapshotAge && !anyAge {
		return nil, fmt.Errorf("it was written %v ago; after %v others may have these addresses", age, snapshotAge)
	}
	return addrs, nil
}

// keepSnapshot writes the addresses of the members to the snapshot, when a periodic check finds a change and when ctx
// ends. It does not overwrite the snapshot while this node knows no other live member.
func (c *Cluster) keepSnapshot(ctx context.Context) {
	s := c.snapshotStore()
	if s == nil {
		return
	}
	last := c.stored
	var written time.Time
	warned := false
	save := func(refresh time.Duration) {
		addrs, now := c.snapshotAddrs(last), time.Now()
		if len(addrs) == 0 || slices.Equal(addrs, last) && now.Sub(written) < refresh {
			return
		}
		if err := s.save(encodeSnapshot(addrs, now)); err != nil {
			if !warned {
				c.log.Warn("the snapshot of members cannot be written; does its directory exist, and is it writable?", "err", err)
			}
			warned = true
			return
		}
		last, written, warned = addrs, now, false
	}
	tick := time.NewTicker(firstSnapshot)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if save(snapshotRefresh); !written.IsZero() {
				tick.Reset(snapshotInterval)
			}
		case <-ctx.Done():
			save(0)
			return
		}
	}
}

// snapshotAddrs returns the addresses to store, in this order: the VIPs that an agent has learned, live balancers,
// failed balancers, and live agents. It returns nil while this node knows no other live member. last is the previous
// snapshot. An agent that knows no live balancer keeps the first addresses of last, right after the VIPs, because they
// are its way back to the balancers.
func (c *Cluster) snapshotAddrs(last []netip.AddrPort) []netip.AddrPort {
	type place struct {
		addr netip.AddrPort
		rank int
	}
	var all []place
	others, attached := false, false
	for _, m := range c.Members() {
		p := place{addr: netip.AddrPortFrom(m.Addr, m.Port)}
		switch balancer := m.Meta.Role == RoleBalancer; {
		case m.Self, !balancer && !m.State.Present(), m.State == StateLeft:
			continue
		case balancer && !m.State.Present():
			p.rank = 1
		case !balancer:
			p.rank = 2
		}
		others = others || m.State.Present()
		attached = attached || p.rank == 0
		all = append(all, p)
	}
	if !others {
		return nil
	}
	slices.SortStableFunc(all, func(a, b place) int { return cmp.Compare(a.rank, b.rank) })
	var addrs []netip.AddrPort
	if c.cfg.Meta.Role == RoleAgent && !attached {
		addrs = slices.Clone(last[:min(len(last), maxSnapshot/2)])
	}
	for _, p := range all[:min(len(all), maxSnapshot)] {
		addrs = append(addrs, p.addr)
	}
	return firstDistinct(maxSnapshot, c.learnedVIPs(), addrs)
}

// store is where a snapshot is kept. Its load method reads only a bounded number of bytes.
type store interface {
	name() string
	load() ([]byte, error)
	save(b []byte) error
}

// snapshotStore returns the store that Config names, or nil.
func (c *Cluster) snapshotStore() store {
	switch {
	case c.cfg.SnapshotFile != nil:
		return openStore{c.cfg.SnapshotFile}
	case c.cfg.Snapshot != "":
		return pathStore(c.cfg.Snapshot)
	}
	return nil
}

// pathStore is the path of a snapshot file that this process may open and replace itself.
type pathStore string

func (p pathStore) name() string { return string(p) }

func (p pathStore) load() ([]byte, error) {
	f, err := os.Open(string(p))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxSnapshotBytes+1))
}

// save replaces the file as a whole, or leaves it as it is.
func (p pathStore) save(b []byte) error { return statefile.Replace(string(p), b, 0o600) }

// openStore is a snapshot file that the caller of Open has opened; see Config.SnapshotFile.
type openStore struct{ f *os.File }

func (o openStore) name() string { return o.f.Name() }

// load returns os.ErrNotExist if the file is empty, since an empty file has just been created and holds no snapshot.
func (o openStore) load() ([]byte, error) {
	b, err := statefile.Read(o.f)
	if err == nil && len(b) == 0 {
		return nil, os.ErrNotExist
	}
	return b, err
}

func (o openStore) save(b []byte) error { return statefile.Write(o.f, b) }
