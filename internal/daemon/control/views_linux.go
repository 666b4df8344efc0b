package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/membership"
)

// clusterView returns what this node knows of all balancers now.
func (p *Process) clusterView() status.Cluster {
	now, own := time.Now(), p.status()
	self := status.NodeView{Node: p.initial.Node, Member: status.MemberAlive, Status: &own, Newest: p.newest()}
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
