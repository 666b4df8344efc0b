package overrides

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
)

// This file has what exists only for the releases before 1.0. They know no SyncRequest: they send and accept overrides
// only as unsigned messages, with the whole list in each.

// legacyMaxOverrides is how many entries those releases accept in a message or a file.
const legacyMaxOverrides = 128

// legacyStartTime is how long a new process repeats its synchronisation soon. The list that a release before 1.0 sends back
// counts only once the keeper has heard its adverts.
const legacyStartTime = 5 * time.Second

// errLegacy means that a balancer runs a release before 1.0, which knows no SyncRequest.
var errLegacy = errors.New("it runs an older version")

var (
	errLegacyFull = fmt.Errorf("it runs an older version, which holds only %d manual settings", legacyMaxOverrides)
	errLegacyPool = errors.New("it runs an older version, which goes on serving the pool")
)

// isLegacyResponse reports whether err is the response of those releases to a SyncRequest.
func isLegacyResponse(err error) bool { return strings.Contains(err.Error(), "talk: not understood") }

// isLegacyRefusal reports whether err means that such a release cannot follow a setting.
func isLegacyRefusal(err error) bool {
	return errors.Is(err, errLegacyFull) || errors.Is(err, errLegacyPool)
}

// legacyIgnores reports whether a list puts a whole pool into maintenance, which those releases cannot do.
func legacyIgnores(list []Override) bool {
	return slices.ContainsFunc(list, func(h Override) bool { return h.Backend == WholePool && !h.undone() })
}

// sendUnsigned sends the overrides to a release before 1.0. If it has newer ones, it sends them back.
func (s *Syncer) sendUnsigned(ctx context.Context, m membership.Member) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	lists, complete := legacyLists(s.store.snapshot().list())
	for _, list := range lists {
		signAddrs(list, s.cfg.SigningKey())
		if err := s.cfg.Cluster.Send(ctx, m.Name, encodeOverrides(list)); err != nil {
			return err
		}
	}
	if !complete {
		return errLegacyFull
	}
	return nil
}

// legacyLists returns the lists for a release before 1.0, and whether they have all settings in force. If one is not enough,
// the newest undone settings come first: they make room for the others.
func legacyLists(all []Override) (lists [][]Override, complete bool) {
	if len(all) <= legacyMaxOverrides {
		return [][]Override{all}, true
	}
	slices.SortStableFunc(all, byImportance)
	n := slices.IndexFunc(all, func(h Override) bool { return h.undone() || h.Failed != nil }) // they know no marks
	if n < 0 {
		n = len(all)
	}
	return [][]Override{all[n:min(len(all), n+legacyMaxOverrides)], all[:min(n, legacyMaxOverrides)]}, n <= legacyMaxOverrides
}

// receiveUnsigned handles the lists of releases before 1.0, until the cluster has stopped.
func (s *Syncer) receiveUnsigned(ctx context.Context) {
	var refusedAt time.Time
	for m := range s.cfg.Cluster.Messages() {
		list, err := decodeOverrides(m.Payload)
		if err == nil {
			err = s.verifyLegacy(ctx, m.From)
		}
		if err != nil {
			if time.Since(refusedAt) > time.Second {
				refusedAt = time.Now()
				s.log.Warn("refused unsigned manual settings of backends", "from", m.From, "err", err)
			}
			continue
		}
		list, dropped := verifyAddrs(list, s.cfg.TrustedKeys())
		if dropped > 0 {
			s.log.Warn("ignored addresses of backends that no balancer has proven", "from", m.From, "backends", dropped)
		}
		s.mergeOverrides(m.From, list)
		if all := s.store.snapshot(); len(all) <= legacyMaxOverrides && all.aheadOf(list) { // with more it is always behind
			s.SyncSoon()
		}
	}
}

// verifyLegacy returns nil if unsigned lists count in the name of this member. With a balancer key they do only while signed
// adverts come from its address, and a release before 1.0 answers there. Such a balancer passes on the lists of any member as
// its own, so it does not matter who has sent this one.
func (s *Syncer) verifyLegacy(ctx context.Context, name string) error {
	others := s.cfg.Balancers()
	i := slices.IndexFunc(others, func(m membership.Member) bool { return m.Name == name })
	switch {
	case i < 0:
		return errors.New("gossip does not know it as a balancer")
	case len(s.cfg.TrustedKeys()) == 0:
		return nil
	}
	m := others[i]
	if m.Port != s.cfg.Cluster.Self().Port || !mayBeLegacy(s.cfg.Groups(), m) {
		return errors.New("no adverts of an older version with the balancer key come from its address")
	}
	if _, err := s.sendSync(ctx, m, SyncRequest{}); !errors.Is(err, errLegacy) {
		return errors.Join(errors.New("no older version answers at its address"), err)
	}
	return nil
}

// mayBeLegacy reports whether the keeper hears adverts with m's name from m's address, and that balancer has not shown
// that it signs its commands.
func mayBeLegacy(groups []status.Group, m membership.Member) bool {
	return slices.ContainsFunc(groups, func(g status.Group) bool {
		return slices.ContainsFunc(g.Peers, func(p status.Peer) bool {
			return p.Node == m.Name && p.Addr == m.Addr && p.HeardAgo < status.StaleAfter && !p.SignsCommands
		})
	})
}

// aheadOf says whether hs has a setting that a list lacks, or has only in an older form.
func (hs table) aheadOf(list []Override) bool {
	theirs := make(table, len(list))
	for _, h := range list {
		theirs[h.key()] = h
	}
	for key, h := range hs {
		if o, known := theirs[key]; !known || h.newer(o) {
			return true
		}
	}
	return false
}

// signed returns the text of Proof.
func (h Override) signed() []byte {
	return fmt.Appendf(nil, "tandem backend %q in %q is at %v", h.Backend, h.Pool, h.Addr)
}

// signAddrs signs the addresses in a list for a release before 1.0, which ignores them otherwise.
func signAddrs(list []Override, key ed25519.PrivateKey) {
	for i, h := range list {
		if len(key) == ed25519.PrivateKeySize && h.Addr.IsValid() {
			list[i].Proof = ed25519.Sign(key, h.signed())
		}
	}
}

// verifyAddrs drops the addresses that no balancer has proven, and all proofs. Without keys nothing has to be proven.
func verifyAddrs(list []Override, keys []ed25519.PublicKey) (out []Override, dropped int) {
	for _, h := range list {
		if h.Addr.IsValid() && len(keys) > 0 && !protocol.Proves(keys, h.signed(), h.Proof) {
			h.Addr = netip.AddrPort{}
			dropped++
		}
		h.Proof = nil
		out = append(out, h)
	}
	return out, dropped
}

// storedOverride is an element of the JSON list. Releases before 1.0 refuse a list with more than legacyMaxOverrides elements.
// So further entries are within the first element, where they ignore them, and a rollback keeps the most important ones.
type storedOverride struct {
	Override
	More []Override `json:"more,omitempty"`
}

// nest returns a list as it is stored.
func nest(list []Override) (stored []storedOverride) {
	var more []Override
	if len(list) > legacyMaxOverrides {
		list = slices.SortedStableFunc(slices.Values(list), byImportance)
		list, more = list[:legacyMaxOverrides], list[legacyMaxOverrides:]
	}
	for _, h := range list {
		stored, more = append(stored, storedOverride{h, more}), nil
	}
	return stored
}

// flatten undoes nest.
func flatten(stored []storedOverride) (list []Override) {
	for _, h := range stored {
		list = append(append(list, h.Override), h.More...)
	}
	return list
}
