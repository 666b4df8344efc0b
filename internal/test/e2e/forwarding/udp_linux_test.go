package forwarding

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// dnsConf has a pool of DNS servers on the apps' hosts, which are reached by UDP.
const dnsConf = `
[[frontend]]
listen = ":53"
mode = "udp"
pool = "dns"
[pool.dns]
backends = ["192.168.42.21:53", "192.168.42.22:53"]
`

// A DNS server from Debian answers behind the VIP while the active loses its power. A client asks again
// until the VIP has moved. Before and afterwards, no question is lost.
func TestDNSBehindTheVIPSurvivesALostBalancer(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dnsmasq := rig.RequireProgram(t, "dnsmasq", "dnsmasq-base")
	for _, h := range []string{"web1", "web2"} {
		log := new(testsite.Tail)
		s.Logs[h+"'s dnsmasq"] = log
		_, err := s.Hosts[h].Start(lab.Command{Path: dnsmasq, Args: []string{
			"--keep-in-foreground", "--user=root", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--address=/example.test/192.0.2.7",
		}, Stdout: log, Stderr: log})
		if err != nil {
			t.Fatal(err)
		}
	}
	s.Conf = rig.PairConf("") + dnsConf
	active := s.Pair()
	s.Until("the VIP answers questions", func() (bool, string) {
		c := resolver(s)
		defer c.Close()
		err := ask(c, 1, retryTime)
		return err == nil, strings.TrimSpace(errText(err))
	})
	const clients = 20
	resolvers := make([]net.Conn, clients)
	for i := range resolvers {
		resolvers[i] = resolver(s)
		defer resolvers[i].Close()
	}
	var asking sync.WaitGroup
	loseNone := func(when string) {
		for _, c := range resolvers {
			asking.Go(func() {
				for id := range rig.Times(250, 2500) {
					if err := ask(c, uint16(id), testenv.Patience); err != nil {
						t.Errorf("%s, a question is lost: %v", when, err)
						return
					}
				}
			})
		}
		asking.Wait()
	}
	loseNone("before the power loss")
	var moved atomic.Bool
	for _, c := range resolvers {
		asking.Go(func() {
			for id, served := uint16(1<<15), false; !served && t.Context().Err() == nil; id = (id + 1) | 1<<15 {
				served = moved.Load()
				served = ask(c, id, retryTime) == nil && served
			}
		})
	}
	s.Power(active, false)
	s.UntilOwnedBy(rig.Other(active))
	moved.Store(true)
	asking.Wait()
	loseNone("after the takeover")
	s.Until("the status tells of the clients", func() (bool, string) {
		st, err := s.Status(rig.Other(active))
		for _, f := range st.Frontends {
			if f.Name == ":53/udp" && f.Requests > 0 && f.Connections >= clients {
				return true, ""
			}
		}
		return false, fmt.Sprintf("%+v %v", st.Frontends, err)
	})
}

// resolver returns a client's socket connected to the VIP. Answers from another address do not arrive.
func resolver(s *rig.Site) net.Conn {
	s.T.Helper()
	c, err := s.Client.Dial(s.T.Context(), "udp", netip.AddrPortFrom(rig.VIP, 53))
	if err != nil {
		s.T.Fatal(err)
	}
	return c
}

// retryTime is how long a client waits before it asks again, as resolvers do.
const retryTime = time.Second

// ask sends a question, and returns nil when the right answer has come.
func ask(c net.Conn, id uint16, timeout time.Duration) error {
	q := dnsmessage.Message{
		ID: id, RecursionDesired: true,
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("www.example.test."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}},
	}
	b, err := q.Pack()
	if err == nil {
		_, err = c.Write(b)
	}
	if err != nil {
		return err
	}
	c.SetReadDeadline(time.Now().Add(timeout))
	buf := make([]byte, 512)
	for {
		n, err := c.Read(buf)
		if err != nil {
			return err
		}
		var a dnsmessage.Message
		if err := a.Unpack(buf[:n]); err != nil {
			return err
		}
		if a.ID == id && len(a.Answers) == 1 { // else it is a late answer
			return nil
		}
	}
}

func errText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
