package acme

import (
	"bytes"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestAnyBalancerHasAKeyReplaced(t *testing.T) {
	t.Parallel()
	a := newAuthority(t)
	lb1, lb2 := pair(t, a)
	lb1.send(func(c *ipc.Certify) { c.Peers, c.Orders, c.Profile = []netip.AddrPort{lb2.addr()}, true, "default" })
	first := lb2.certificate(www)
	_ = lb2.conn.Send(&ipc.RetryCerts{NewKey: true, Names: []string{www}})
	testenv.Until(t, "there is another key, and no order is due", func() bool {
		return !bytes.Equal(lb2.certificate(www).RawSubjectPublicKeyInfo, first.RawSubjectPublicKeyInfo) && lb2.keep().States[0].Ordered.Next.After(time.Now())
	})
	if n := a.Orders.Load(); n != 2 {
		t.Errorf("%d orders", n)
	}
}

func TestAFailureSaysItsStage(t *testing.T) {
	t.Parallel()
	for want, edit := range map[status.OrderStage]func(*ipc.Certify){
		status.StageConnect: func(c *ipc.Certify) { c.CAs = nil },
		status.StageOrder:   func(c *ipc.Certify) { c.Profile = "unknown" },
		status.StageDNS:     func(c *ipc.Certify) { c.DNS = []string{"/bin/false"} },
	} {
		b := newBalancer(t, newAuthority(t), "lb1", balancerKey(t))
		b.send(func(c *ipc.Certify) { c.Orders = true; edit(c) })
		var got *status.Ordered
		testenv.Until(t, "the order fails", func() bool {
			for _, s := range b.keep().States {
				got = s.Ordered
			}
			return got != nil && got.Failures > 0
		})
		if b.stop(); got.Stage != want {
			t.Errorf("%+v, want %s", got, want)
		}
	}
}
