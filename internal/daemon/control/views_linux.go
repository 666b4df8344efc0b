package control

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/protocol"
	"github.com/tandem-lb/tandem/membership"
)

// handleAgent answers an agent's question; see membership.Config.
func (p *Process) handleAgent(from membership.Member, question []byte) ([]byte, error) {
	q, err := protocol.ParseQuestion(question)
	if err != nil {
		return nil, err
	}
	if q.InFlight == nil {
		return nil, errors.New("that is a question for an agent")
	}
	proxies, _ := p.observed.proxyViews()
	if len(proxies) == 0 && p.observed.snapshot().needsNoProxy() {
		return protocol.Encode(protocol.InFlight{}) // and no requests will come
	}
	return protocol.Encode(withTranslated(inFlight(from.Name, proxies), from.Name, p.observed.snapshot().keeper))
}

// clusterView returns what this node knows of all balancers now.
func (p *Process) clusterView() status.Cluster {
	now, own := time.Now(), p.status()
	self := status.NodeView{Node: p.initial.Node, Member: "alive", Status: &own, Newest: p.newest()}
	for _, m := range own.Members {
		if m.Name == self.Node {
			self.Addr = m.Addr
		}
	}
	nodes := append(p.views.list(now), self)
	slices.SortFunc(nodes, func(a, b status.NodeView) int { return strings.Compare(a.Node, b.Node) })
	c := status.Cluster{Node: p.initial.Node, At: now, Nodes: nodes}
	for i := range c.Nodes {
		c.Nodes[i].Reboot = diagnose.Reboot(c, c.Nodes[i])
	}
	return c
}

// freshClusterView does the same as clusterView, but asks the other balancers first.
func (p *Process) freshClusterView(ctx context.Context) status.Cluster {
	p.checkFile(ctx, fileWait)
	p.views.refreshNow(ctx)
	return p.clusterView()
}

// otherBalancers returns the other balancers that gossip knows, including dead ones.
func (p *Process) otherBalancers() []membership.Member {
	return slices.DeleteFunc(p.cluster.Members(), func(m membership.Member) bool {
		return m.Self || m.Meta.Role != membership.RoleBalancer
	})
}

// requestHandler returns a function that answers other members once opened is closed.
func (p *Process) requestHandler(opened <-chan struct{}) func(membership.Member, []byte) ([]byte, error) {
	return func(from membership.Member, question []byte) ([]byte, error) {
		select {
		case <-opened:
			of, isTimeline := bytes.CutPrefix(question, []byte(timelinePrefix))
			what, isCommand := bytes.CutPrefix(question, []byte(commandPrefix))
			group, isSteppedDown := bytes.CutPrefix(question, []byte(steppedDownPrefix))
			switch {
			case isSteppedDown && from.Meta.Role == membership.RoleBalancer:
				return p.answerSteppedDown(string(group)), nil
			case isOverrideSync(question): // membership has checked the signature
				return p.handleSync(from.Name, question[len(syncPrefix):])
			case isInventoryRequest(question) && from.Meta.Role == membership.RoleBalancer: // likewise
				return p.handleInventory(question)
			case isCounts(question): // likewise
				return p.limits.handlePeerCounts(from.Name, question, len(p.config.Load().ProvenBy) > 0)
			case isCommand:
				return p.remote.handle(from.Name, what, time.Now())
			case isTimeline && from.Meta.Role == membership.RoleBalancer:
				return serveTimeline(p.timeline.Log, p.initial.Node, of, membership.MaxQuestion)
			case string(question) == statusRequest && from.Meta.Role == membership.RoleBalancer:
				return p.statusReport()
			case string(question) == membersRequest && from.Meta.Role == membership.RoleBalancer:
				return compressJSON(p.status().Members)
			case isTimeline, string(question) == statusRequest, string(question) == membersRequest:
				return nil, errors.New("only balancers may ask for this")
			}
			return p.handleAgent(from, question)
		default:
			return nil, errors.New("this balancer is still starting")
		}
	}
}

// statusReport returns this balancer's report for another one.
func (p *Process) statusReport() ([]byte, error) {
	p.checkFile(context.Background(), fileWaitPeer)
	return report{Status: p.status(), Newest: p.newest()}.pack(membership.MaxQuestion)
}

func (p *Process) queryStatus(ctx context.Context, node string) ([]byte, error) {
	return p.cluster.Ask(ctx, node, []byte(statusRequest))
}

// membersOf asks another balancer for the members that it sees.
func (p *Process) membersOf(ctx context.Context, node string) ([]status.Member, error) {
	if node == p.initial.Node {
		return p.status().Members, nil
	}
	if !slices.ContainsFunc(p.otherBalancers(), func(m membership.Member) bool { return m.Name == node }) {
		return nil, noBalancer(node)
	}
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	b, err := p.cluster.Ask(ctx, node, []byte(membersRequest))
	var members []status.Member
	if err == nil {
		err = decompressJSON(b, &members)
	}
	if err != nil {
		return nil, &api.Error{Message: fmt.Sprintf("%s did not send its list of members: %v", node, err), Remedy: "'tandem members' shows whom this balancer sees"}
	}
	return members, nil
}

func noBalancer(name string) *api.Error {
	return &api.Error{Message: fmt.Sprintf("no balancer is called %q", name), Remedy: "'tandem status --cluster' names them"}
}
