package control

import (
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/control/recent"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/membership"
)

// observed has the latest reports of the keeper, the proxies and gossip. It is safe for concurrent use. A report is
// never changed once it is stored.
type observed struct {
	keeperKnown chan struct{} // closed after the keeper's first report
	outcomes    recent.Window
	outages     outageLog

	mu      sync.Mutex // protects what follows
	latest  snapshot
	proxies []*proxyLink // the retired ones, then the others in the order of their first reports; the last one serves, or will soon
}

// proxyLink is one proxy process. There is more than one while the keeper replaces it.
type proxyLink struct {
	proxyView
	conn   *ipc.Conn
	noted  *ipc.ProxyState // its last report as the newest proxy
	recent reportWindow
	totals recent.Totals
}

func (o *observed) snapshot() snapshot {
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.latest
	for _, l := range o.proxies {
		if l.reported != s.proxy {
			s.otherProxies = append(s.otherProxies, l.reported)
		}
	}
	return s
}

func (o *observed) setKeeper(k *ipc.KeeperState) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.latest.keeper == nil {
		close(o.keeperKnown)
	}
	o.latest.keeper, o.latest.keeperAt = k, time.Now()
}

func (o *observed) setMembers(members []membership.Member, seedsTried bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.latest.members, o.latest.seedsTried = members, seedsTried
}

// setProxy stores a proxy's report. If that is the newest proxy, it returns its previous report.
func (o *observed) setProxy(conn *ipc.Conn, s *ipc.ProxyState) (was *ipc.ProxyState, needsLists bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.IndexFunc(o.proxies, func(l *proxyLink) bool { return l.conn == conn })
	if i < 0 {
		if i = len(o.proxies); s.Retired { // it is older than this process, and may report after its successor
			i = 0
		}
		o.proxies = slices.Insert(o.proxies, i, &proxyLink{conn: conn})
	}
	l, now := o.proxies[i], time.Now()
	l.reported = s
	live := l.recent.add(s, now)
	l.totals = o.outcomes.Add(l.totals, s.Frontends, s.Pools, now)
	if i == len(o.proxies)-1 {
		o.outcomes.SetBacklogs(s.Frontends, now)
		was, l.noted = l.noted, s
		o.latest.proxy, o.latest.proxyAt, o.latest.live = s, now, live
	}
	return was, l.sent == nil
}

// proxyAlive records a proxy's sign of life.
func (o *observed) proxyAlive(conn *ipc.Conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if n := len(o.proxies); n > 0 && o.proxies[n-1].conn == conn {
		o.latest.proxyAt = time.Now()
	}
}

// isNewest reports whether a proxy is the one that serves, or will soon.
func (o *observed) isNewest(conn *ipc.Conn) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.proxies) > 0 && o.proxies[len(o.proxies)-1].conn == conn
}

func (o *observed) removeProxy(conn *ipc.Conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.proxies = slices.DeleteFunc(o.proxies, func(l *proxyLink) bool { return l.conn == conn })
}

// proxyViews returns what each proxy was sent and has reported, and the proxies themselves, for send.
func (o *observed) proxyViews() (views []proxyView, links []*proxyLink) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, l := range o.proxies {
		views = append(views, l.proxyView)
	}
	return views, slices.Clone(o.proxies)
}

// send sends the lists to those proxies that do not have them. After a failure the next call sends them again.
func (o *observed) send(to []*proxyLink, lists *ipc.Pools) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, l := range to {
		if sameLists(l.sent, lists) || l.conn.Send(lists) == nil {
			l.sent = lists // even if they are equal, since sameLists is fastest for the very same slices
		}
	}
}
