package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/membership"
)

// Balancers send each other overrides as signed questions. A command sends the one override that it has changed. From time
// to time they also compare digests, and send everything if these differ.

const (
	syncPrefix = "overrides v2 " // followed by a syncRequest in JSON; the answer is a syncResponse
	// syncInterval is how often the digests are compared, in case a balancer has missed something.
	syncInterval = 30 * time.Second
	syncTimeout  = 3 * time.Second // for one question
)

type syncRequest struct {
	Overrides []override `json:"overrides,omitempty"`
	Compare   bool       `json:"compare,omitempty"` // asks for the digest
	Started   bool       `json:"started,omitempty"` // the sender has just started, and may lack overrides
}

type syncResponse struct {
	Digest uint64 `json:"digest,omitempty"`
}

// handleSync answers a syncRequest.
func (p *Process) handleSync(from membership.Member, body []byte) ([]byte, error) {
	var q syncRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("manual settings of backends: %w", err)
	}
	p.mergeOverrides(from.Name, q.Overrides)
	if q.Started {
		wake(p.syncDue)
	}
	var r syncResponse
	if q.Compare {
		r.Digest = p.overrides.snapshot().digest()
	}
	return json.Marshal(r)
}

func (p *Process) mergeOverrides(from string, list []override) {
	if p.overrides.merge(list) {
		p.log.Info("got manual settings of backends from another balancer", "balancer", from, "backends", len(list))
		wake(p.listsStale)
	}
}

// errLegacy means that a balancer runs a released version, which knows no syncRequest.
var errLegacy = errors.New("it runs an older version")

// sendSync sends q to the balancer m.
func (p *Process) sendSync(ctx context.Context, m membership.Member, q syncRequest) (r syncResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	b, err := json.Marshal(q)
	if err == nil {
		b, err = p.cluster.AskAt(ctx, m.Name, netip.AddrPortFrom(m.Addr, m.Port), append([]byte(syncPrefix), b...))
	}
	switch {
	case err == nil:
		err = json.Unmarshal(b, &r)
	case strings.Contains(err.Error(), "talk: not understood"): // what both releases answer
		err = errLegacy
	}
	return r, err
}

// batches splits a list into parts that each fit into a question.
func batches(list []override) (all [][]override) {
	const room = membership.MaxQuestion - 100 // for the rest of the request
	start, size := 0, 0
	for i, h := range list {
		b, _ := json.Marshal(h) // cannot fail: there are only texts, numbers and times
		if size += len(b) + 1; size > room {
			all, start, size = append(all, list[start:i]), i, len(b)+1
		}
	}
	return append(all, list[start:])
}

// syncResults says for each other balancer why it lacks overrides; nil: it has them.
type syncResults map[string]error

// String returns the end of a sentence about a command.
func (r syncResults) String() string {
	var synced, missed, refused []string
	for name, err := range r {
		switch {
		case err == nil:
			synced = append(synced, name)
		case errors.Is(err, membership.ErrNotSigned), errors.Is(err, errLegacyFull), errors.Is(err, errLegacyPool):
			refused = append(refused, fmt.Sprintf("; %s refuses it: %s", name, strings.TrimPrefix(err.Error(), "membership: asked "+name+": ")))
		default:
			missed = append(missed, name)
		}
	}
	slices.Sort(synced)
	slices.Sort(missed)
	slices.Sort(refused)
	text := strings.Join(refused, "")
	switch {
	case len(missed) > 0:
		return "; not reached yet, and updated as soon as possible: " + strings.Join(missed, ", ") + text
	case len(synced) > 0:
		return "; " + strings.Join(synced, " and ") + " did the same" + text
	}
	return text
}

// eachBalancer calls send for the other balancers that are present, for up to maxViews at once. One that turns out to run a
// released version gets its own kind of message.
func (p *Process) eachBalancer(ctx context.Context, send func(membership.Member) error) syncResults {
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex // protects results
		results = syncResults{}
		slots   = make(chan struct{}, maxViews)
	)
	for _, m := range p.otherBalancers() {
		if !m.State.Present() {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			err := send(m)
			if errors.Is(err, errLegacy) {
				err = p.sendUnsigned(ctx, m)
			}
			if err != nil && ctx.Err() == nil {
				p.log.Warn("a balancer has not got the manual settings of backends yet; trying again", "balancer", m.Name, "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			results[m.Name] = err
		})
	}
	wg.Wait()
	return results
}

// pushOverride sends some overrides to every other balancer.
func (p *Process) pushOverride(ctx context.Context, list ...override) syncResults {
	return p.eachBalancer(ctx, func(m membership.Member) error {
		_, err := p.sendSync(ctx, m, syncRequest{Overrides: list})
		if errors.Is(err, errLegacy) && slices.ContainsFunc(list, func(h override) bool { return h.Backend == wholePool && !h.undone() }) {
			return errLegacyPool
		}
		return err
	})
}

// syncOverrides brings the other balancers up to date at intervals, and when one joins, until ctx ends.
func (p *Process) syncOverrides(ctx context.Context) error {
	greeted := false // a balancer has learned that this one has started
	timer := time.NewTimer(syncInterval)
	defer timer.Stop()
	for retries := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-p.syncDue:
			retries = 0
		case <-timer.C:
		}
		all := p.overrides.snapshot()
		digest, parts := all.digest(), sync.OnceValue(func() [][]override { return batches(all.list()) })
		results := p.eachBalancer(ctx, func(m membership.Member) error {
			r, err := p.sendSync(ctx, m, syncRequest{Compare: true, Started: !greeted})
			if err != nil || r.Digest == digest || len(all) == 0 {
				return err
			}
			for _, part := range parts() {
				if _, err := p.sendSync(ctx, m, syncRequest{Overrides: part}); err != nil {
					return err
				}
			}
			return nil
		})
		pause := syncInterval
		for _, err := range results {
			if greeted = greeted || err == nil; err != nil || time.Since(p.began) < legacyStartTime {
				pause = backoff.Delay(time.Second, syncInterval, retries)
			}
		}
		retries++
		timer.Reset(pause)
	}
}

// Released versions send and accept overrides only as unsigned messages, with the whole list in each.

// legacyStartTime is how long a new process repeats its synchronisation soon. The list that a released version sends back
// counts only once the keeper has heard its adverts.
const legacyStartTime = 5 * time.Second

var (
	errLegacyFull = fmt.Errorf("it runs an older version, which holds only %d manual settings", legacyMaxOverrides)
	errLegacyPool = errors.New("it runs an older version, which goes on serving the pool")
)

// sendUnsigned sends the overrides to a released version. If it has newer ones, it sends them back.
func (p *Process) sendUnsigned(ctx context.Context, m membership.Member) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	lists, complete := legacyLists(p.overrides.snapshot().list())
	for _, list := range lists {
		signAddrs(list, p.signingKey())
		if err := p.cluster.Send(ctx, m.Name, encodeOverrides(list)); err != nil {
			return err
		}
	}
	if !complete {
		return errLegacyFull
	}
	return nil
}

// legacyLists returns the lists for a released version, and whether they have all settings in force. If one is not enough,
// the newest undone settings come first: they make room for the others.
func legacyLists(all []override) (lists [][]override, complete bool) {
	if len(all) <= legacyMaxOverrides {
		return [][]override{all}, true
	}
	slices.SortStableFunc(all, byImportance)
	n := slices.IndexFunc(all, func(h override) bool { return h.undone() || h.Failed != nil }) // they know no marks
	if n < 0 {
		n = len(all)
	}
	return [][]override{all[n:min(len(all), n+legacyMaxOverrides)], all[:min(n, legacyMaxOverrides)]}, n <= legacyMaxOverrides
}

// receiveUnsigned handles the lists of released versions, until ctx ends.
func (p *Process) receiveUnsigned(ctx context.Context) error {
	var refusedAt time.Time
	for m := range p.cluster.Messages() {
		list, err := decodeOverrides(m.Payload)
		if err == nil {
			err = p.verifyLegacy(ctx, m.From)
		}
		if err != nil {
			if time.Since(refusedAt) > time.Second {
				refusedAt = time.Now()
				p.log.Warn("refused unsigned manual settings of backends", "from", m.From, "err", err)
			}
			continue
		}
		list, dropped := verifyAddrs(list, p.config.Load().ProvenBy)
		if dropped > 0 {
			p.log.Warn("ignored addresses of backends that no balancer has proven", "from", m.From, "backends", dropped)
		}
		p.mergeOverrides(m.From, list)
		if all := p.overrides.snapshot(); len(all) <= legacyMaxOverrides && all.aheadOf(list) { // with more it is always behind
			wake(p.syncDue)
		}
	}
	return nil
}

// verifyLegacy returns nil if unsigned lists count in the name of this member. With a balancer key they do only while signed
// adverts come from its address, and a released version answers there. Such a balancer passes on the lists of any member as
// its own, so it does not matter who has sent this one.
func (p *Process) verifyLegacy(ctx context.Context, name string) error {
	others := p.otherBalancers()
	i := slices.IndexFunc(others, func(m membership.Member) bool { return m.Name == name })
	switch {
	case i < 0:
		return errors.New("gossip does not know it as a balancer")
	case len(p.trustedKeys()) == 0:
		return nil
	}
	m, keeper := others[i], p.observed.snapshot().keeper
	if keeper == nil || m.Port != p.cluster.Self().Port || !mayBeLegacy(keeper.Groups, m) {
		return errors.New("no adverts of an older version with the balancer key come from its address")
	}
	if _, err := p.sendSync(ctx, m, syncRequest{}); !errors.Is(err, errLegacy) {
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
