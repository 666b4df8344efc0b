package keeper

import (
	"os"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
)

// The loop handles the messages of the other processes here, and their starts and ends.

func (l *loop) childStarted(ev children.Started) {
	l.changed = true
	switch ev.Child.Name {
	case proxyName:
		if p := l.proxies.started(ev, time.Now()); p != nil {
			p.peerViews = nil
			l.reconcilePoolViews(time.Now()) // before it gets backends to choose from
			l.control.link(&p.process, "")
		}
	case controlName:
		l.control.started(ev.Conn)
		l.transitions.resend()
		for _, p := range l.proxies.all() {
			l.control.link(&p.process, "")
		}
		for _, r := range l.runners.all {
			l.control.link(&r.process, r.user)
		}
	case runnerName:
		l.runners.started(ev)
	case certifierName:
		l.certifier.started(ev.Conn)
		l.updateCertifier()
	case applierName:
		l.applier.started(ev.Conn)
	case speakerName:
		l.speaker.started(ev.Conn)
	}
}

func (l *loop) childMessage(ev children.Message) {
	if ev.Child.Name == proxyName {
		if p := l.proxies.of(ev.Child); p != nil {
			l.proxyMessage(p, ev.Message)
		}
		return
	}
	if _, ok := ev.Message.(*ipc.Ready); ok {
		l.changed = true
	}
	switch ev.Child.Name {
	case controlName:
	case applierName:
		l.applierMessage(ev.Message)
		return
	case speakerName:
		if m, ok := ev.Message.(*ipc.Neighbours); ok {
			l.speaker.neighbours, l.changed = m.Neighbours, true
		}
		return
	case certifierName:
		if m, ok := ev.Message.(*ipc.StoreCerts); ok {
			l.certifier.handleStore(m)
		}
		return
	default:
		l.reloads.runnerMessage(ev)
		return
	}
	switch m := ev.Message.(type) {
	case *ipc.Cluster:
		l.handleCluster(m)
	case *ipc.HandOver:
		l.handOver(m)
	case *ipc.Maintain:
		l.maintain(m)
	case *ipc.Fault:
		l.rehearsals.inject(m, l.withoutSpare(time.Now()))
	case *ipc.ReplaceProxy:
		l.proxies.replace(m.ID, l.reloads.current != nil, time.Now())
	case *ipc.RetryCerts:
		l.control.send(l.certifier.retry(m))
	case *ipc.RelayAnswer:
		l.peers.Relayed(m.Datagram, m.To)
	case *ipc.CheckFile:
		l.checkFile(m.ID)
	case *ipc.Reload:
		l.reloads.request(m.ID, m.DryRun)
	case *ipc.Prepared:
		l.reloads.prepared(controlName, m)
	case *ipc.Committed:
		l.reloads.committed(controlName, m)
	}
}

// followProxy plans layer 4 by the last report of the serving proxy.
func (l *loop) followProxy() {
	for _, g := range l.groups {
		g.layer4.reported = l.proxies.current.forwards
		g.planLayer4()
	}
}

func (l *loop) proxyMessage(p *proxy, m ipc.Message) {
	now := time.Now()
	switch m := m.(type) {
	case *ipc.Ready:
		l.changed = true
		if p == l.proxies.next {
			l.proxies.promote(now)
			l.followProxy()
		} else {
			l.proxies.becomeReady(p, now)
		}
	case *ipc.ProxyState:
		p.up, p.total, p.livePools, p.pools, p.listed = m.Up, m.Total, m.LivePools, m.PoolCount, m.Listed
		p.passedAt, p.warming, p.forwards = now.Add(-m.PassedAgo), m.Warming, m.Forwards
		if p == l.proxies.current {
			l.links.set(m.Networks)
			l.poolViews.setOwn(m.Views)
			l.followProxy()
		}
	case *ipc.Clients:
		l.proxies.count(p, *m, now)
	case *ipc.Link:
		l.control.link(&p.process, "")
	case *ipc.FirstServed:
		l.control.send(&ipc.Served{At: now, Group: m.Group, Epoch: m.Epoch, After: m.After})
	case *ipc.Prepared:
		l.reloads.prepared(proxyName, m)
	case *ipc.Warm:
		l.reloads.warm(m)
	case *ipc.Committed:
		l.reloads.committed(proxyName, m)
	case *ipc.IssueAck:
		if p == l.proxies.current {
			l.certifier.handleIssueAck(m.ID)
		}
	}
}

// updateCertifier tells the process that orders certificates whether this balancer orders, and the addresses of the
// others. The active balancer orders, since the authority connects to the VIP. Without a VIP it is the first by name
// among the connected balancers.
func (l *loop) updateCertifier() {
	if l.certifier.conn == nil || !l.certifier.wanted() {
		return
	}
	orders := false
	if len(l.groups) > 0 {
		orders = l.groups[0].machine.State() == election.Active
	} else {
		orders = l.peers.IsFirst()
	}
	l.certifier.sendRole(orders, l.peers.Addrs())
}

func (l *loop) childEnded(ev children.Ended) {
	l.changed = true
	switch ev.Child.Name {
	case proxyName:
		if l.proxies.ended(ev) {
			l.reloads.lost(proxyName)
			l.proxies.current.setRestart(true)
		}
	case controlName:
		l.control.ended()
		l.reloads.lost(controlName)
		l.control.setRestart(true)
	case runnerName:
		l.reloads.runnerEnded(ev)
	case applierName:
		l.applierEnded()
	case certifierName:
		l.certifier.ended()
	case speakerName:
		l.speaker.ended()
		l.speaker.setRestart(true)
	}
}

// handleCluster handles changes from gossip: new peers for adverts, and the end of a cold start's wait for the seeds.
func (l *loop) handleCluster(m *ipc.Cluster) {
	now := time.Now()
	l.peers.Gossip(m.Balancers, now)
	l.certifier.labelled = m.LabelNames
	for _, node := range l.peers.ForgetGone(now) {
		l.log.Info("a balancer has left", "node", node)
		l.stepAll(election.PeerGone{Node: node})
	}
	if m.SeedsTried && !l.seedsTried {
		l.seedsTried = true
		l.stepAll(election.SeedsTried{Known: nodes(m.Balancers)})
	}
}

func nodes(balancers []ipc.Balancer) []string {
	var names []string
	for _, b := range balancers {
		names = append(names, b.Node)
	}
	return names
}

const (
	proxyName   = "proxy"
	controlName = "control"
)

// process is a child process as seen by the loop, with its connection if there is one.
type process struct {
	child *children.Child
	conn  *ipc.Conn // nil while there is no connection
}

// send queues a message. If the child has not read hundreds of them, it hangs. Then its connection is closed, so that
// it is ended and started again.
func (p *process) send(m ipc.Message, files ...*os.File) {
	if p.conn == nil {
		return
	}
	if err := p.conn.Send(m, files...); err != nil {
		p.child.Log.Error("message not sent", "process", p.child.Name, "err", err)
		p.conn.Close()
	}
}

// disconnect closes the connection to a process. The process is then killed.
func (p *process) disconnect() {
	if p.conn != nil {
		p.conn.Close()
	}
}

func (p *process) ended() { p.conn = nil }

// setRestart tells a child whether to restart its ended process.
func (p *process) setRestart(again bool) {
	select {
	case p.child.Restart <- again:
	default: // it has been told already
	}
}

// control is the process that operators and the cluster talk to.
type control struct {
	process
	start *ipc.Encoded // an ipc.ControlStart
	files []*os.File   // the listening admin socket, the files of openState, and the status page's socket
}

func (c *control) started(conn *ipc.Conn) {
	c.conn = conn
	c.send(c.start, c.files...)
}

// link connects control with another process by a new socket pair, when both run and one of them is new. runner is the
// user of a runner's programs; "" for a proxy.
func (c *control) link(p *process, runner string) {
	if c.conn == nil || p.conn == nil {
		return
	}
	a, b, err := ipc.Pair()
	if err != nil {
		c.child.Log.Error("a process could not be connected to the control process", "to", p.child.Name, "err", err)
		return
	}
	defer a.Close()
	defer b.Close()
	c.send(&ipc.Link{Runner: runner}, a)
	p.send(&ipc.Link{Build: ipc.Build()}, b)
}

// refuse answers an order that cannot be carried out. An order without a number comes from the keeper itself, and gets
// no answer.
func (c *control) refuse(id uint64, why, remedy string) {
	if id != 0 {
		c.send(&ipc.Outcome{ID: id, Error: why, Remedy: remedy})
	}
}
