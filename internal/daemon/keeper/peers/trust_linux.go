package peers

import (
	"cmp"
	"crypto/rand"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tandem-lb/tandem/election"
)

// Replies in exchanges that create a session are limited for each address (E2, trust). An exchange has five datagrams,
// and no peer needs two exchanges in a second. All other addresses share one limit, so that strangers cannot use up the
// peers' replies. Greetings have a lower limit, since a datagram without a session needs no key. Otherwise a stranger
// could send greetings in another node's name, and make that node agree on new sessions again and again.
const (
	hellosPerSecond = 50
	greetsPerSecond = 10
)

var errExchanges = errors.New("too many exchanges in one second")

// trust decides which datagrams are authentic, and seals this node's own. Only one goroutine at a time may use the
// sessions behind it (E2, trust), so datagrams are opened one after another, by the goroutine that read them. Sealing
// never waits for that: the sender looks keys up in a map that is replaced as a whole.
type trust struct {
	keyed      bool
	handshakes atomic.Pointer[handshakeMessages]
	keys       atomic.Pointer[map[string]election.Session]

	mu       sync.Mutex // protects what follows
	sessions *election.Sessions
	heard    map[string]time.Time   // when each node last sent a valid datagram; at most twice MaxPeers
	peers    map[netip.Addr]replies // replies to each peer's address in this second
	others   replies                // replies to all other addresses
	second   int64
}

// replies counts the replies in exchanges.
type replies struct{ hellos, greets int }

// handshakeMessages holds the datagrams that start an exchange; nil without keys.
type handshakeMessages struct{ greet, call []byte }

// received is the content of a datagram.
type received struct {
	advert   election.Advert   // without a node: none
	question election.Question // without a node: none
	reply    []byte            // must be sent back to the datagram's source; nil: nothing
	agreed   string            // the node with which this datagram has completed a session; "": none
}

func newTrust(node string, boot uint64, keys [][]byte) (*trust, error) {
	var secret [32]byte
	rand.Read(secret[:]) // never fails, as its documentation says
	s, err := election.NewSessions(node, boot, secret, keys)
	if err != nil {
		return nil, err
	}
	t := &trust{
		keyed: len(keys) > 0, sessions: s,
		heard: make(map[string]time.Time), peers: make(map[netip.Addr]replies),
	}
	t.keys.Store(new(map[string]election.Session))
	t.handshakes.Store(&handshakeMessages{s.Greet(), s.Call()})
	return t, nil
}

// setKeys changes the accepted balancer keys. None of them may be empty. Existing sessions continue. Whether there are
// keys at all is decided at the start.
func (t *trust) setKeys(keys [][]byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.sessions.SetKeys(keys); err != nil {
		return err
	}
	t.handshakes.Store(&handshakeMessages{t.sessions.Greet(), t.sessions.Call()})
	return nil
}

// open reads a datagram from this address. The reply must be sent even if there is an error.
func (t *trust) open(b []byte, from netip.Addr, now time.Time) (r received, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var reply []byte
	if election.IsQuestion(b) {
		r.question, reply, err = t.sessions.OpenQuestion(b)
	} else {
		r.advert, reply, err = t.sessions.Open(b)
	}
	node := cmp.Or(r.advert.Node, r.question.Node)
	if err == nil && node == "" { // a hello
		if r.agreed = t.publish(); r.agreed != "" {
			node = r.agreed
		}
	}
	if node != "" {
		t.markHeard(node, now)
	}
	switch {
	case reply == nil:
	case r.agreed != "", t.mayReply(from.Unmap(), err == nil, now): // the reply that completes a session is never a repetition
		r.reply = reply
	case err == nil:
		err = errExchanges
	}
	return r, err
}

// publish makes the existing sessions visible to the senders, and returns the node of a new one.
func (t *trust) publish() (agreed string) {
	old, all := *t.keys.Load(), t.sessions.All()
	next := make(map[string]election.Session, len(all))
	for _, s := range all {
		if s.Key == nil {
			continue
		}
		next[s.Node] = s
		if old[s.Node].ID != s.ID {
			agreed = s.Node
		}
	}
	if agreed != "" || len(next) != len(old) {
		t.keys.Store(&next)
	}
	return agreed
}

func (t *trust) markHeard(node string, now time.Time) {
	if _, known := t.heard[node]; known || len(t.heard) < 2*election.MaxPeers {
		t.heard[node] = now
	}
}

// setPeers sets the addresses that have a limit of their own.
func (t *trust) setPeers(addrs []netip.Addr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.peers
	t.peers = make(map[netip.Addr]replies, len(addrs))
	for _, a := range addrs {
		t.peers[a] = old[a]
	}
}

// mayReply counts and limits a reply: to a hello, or otherwise to a datagram without a session.
func (t *trust) mayReply(to netip.Addr, hello bool, now time.Time) bool {
	if second := now.Unix(); second != t.second {
		t.second, t.others = second, replies{}
		for a := range t.peers {
			t.peers[a] = replies{}
		}
	}
	n, peer := t.peers[to]
	if !peer {
		n = t.others
	}
	if hello {
		n.hellos++
	} else {
		n.greets++
	}
	if peer {
		t.peers[to] = n
	} else {
		t.others = n
	}
	return n.hellos <= hellosPerSecond && hello || n.greets <= greetsPerSecond && !hello
}

// key returns the key for a node; false while there is no session with it. It is safe for concurrent use.
func (t *trust) key(node string) (election.Session, bool) {
	if !t.keyed {
		return election.Session{}, true
	}
	s, ok := (*t.keys.Load())[node]
	return s, ok
}

// seal appends the datagram of an advert for one node to dst. It returns nil and no error while there is no session
// with it.
func (t *trust) seal(dst []byte, node string, a *election.Advert) ([]byte, error) {
	s, ok := t.key(node)
	if !ok {
		return nil, nil
	}
	sealed := *a
	sealed.Session = s.ID
	return election.Seal(dst, &sealed, s.Key)
}

// sealQuestion does the same for a question.
func (t *trust) sealQuestion(node string, q *election.Question) ([]byte, error) {
	s, ok := t.key(node)
	if !ok {
		return nil, nil
	}
	sealed := *q
	sealed.Session = s.ID
	return election.SealQuestion(nil, &sealed, s.Key)
}

// sweep forgets the nodes that have not been heard after since, except those for which present returns true. It returns
// them. So the tables never fill up with nodes that left.
func (t *trust) sweep(now, since time.Time, present func(node string) bool) (gone []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.sessions.All() { // also forget nodes that never finished an exchange
		if _, known := t.heard[s.Node]; !known {
			t.markHeard(s.Node, now)
		}
	}
	for node, at := range t.heard {
		if at.Before(since) && !present(node) {
			t.sessions.Forget(node)
			delete(t.heard, node)
			gone = append(gone, node)
		}
	}
	if len(gone) > 0 {
		t.publish()
	}
	return gone
}
