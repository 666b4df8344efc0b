package e2e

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

// A DNS server from Debian answers behind the VIP while the active loses its power. Each client loses at
// most one question, and asks again.
func TestDNSBehindTheVIPSurvivesALostBalancer(t *testing.T) {
	testenv.ForCI(t)
	s := newSite(t)
	dnsmasq := requireProgram(t, "dnsmasq", "dnsmasq-base")
	for _, h := range []string{"web1", "web2"} {
		log := new(testsite.Tail)
		s.logs[h+"'s dnsmasq"] = log
		_, err := s.hosts[h].Start(lab.Command{Path: dnsmasq, Args: []string{
			"--keep-in-foreground", "--user=root", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--address=/example.test/192.0.2.7",
		}, Stdout: log, Stderr: log})
		if err != nil {
			t.Fatal(err)
		}
	}
	s.conf = pairConf("") + dnsConf
	active := s.pair()
	s.until("the VIP answers questions", func() (bool, string) {
		c := s.resolver()
		defer c.Close()
		err := ask(c, 1)
		return err == nil, strings.TrimSpace(errText(err))
	})
	const clients = 20
	each := times(500, 5000)
	var answered, lost atomic.Int64
	var all sync.WaitGroup
	for range clients {
		c := s.resolver()
		all.Go(func() {
			defer c.Close()
			for id := range each {
				for ask(c, uint16(id)) != nil {
					lost.Add(1)
				}
				answered.Add(1)
			}
		})
	}
	s.until("half of the questions are answered", func() (bool, string) {
		n := answered.Load()
		return n > int64(clients*each/2), time.Duration(n).String()
	})
	s.power(active, false)
	all.Wait()
	t.Logf("%d questions were answered, %d had to be asked again", answered.Load(), lost.Load())
	if n := lost.Load(); n > 2*clients { // one timeout for each client, and another one if the machine stands still
		t.Errorf("%d questions of %d clients were lost, want one of each at most", n, clients)
	}
	s.untilOwnedBy(other(active))
	s.until("the status tells of the clients", func() (bool, string) {
		st, err := s.status(other(active))
		for _, f := range st.Frontends {
			if f.Name == ":53/udp" && f.Requests > 0 && f.Connections >= clients {
				return true, ""
			}
		}
		return false, fmt.Sprintf("%+v %v", st.Frontends, err)
	})
}

// resolver returns a client's socket connected to the VIP. Answers from another address do not arrive.
func (s *site) resolver() net.Conn {
	s.t.Helper()
	c, err := s.client.Dial(s.t.Context(), "udp", netip.AddrPortFrom(vip, 53))
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

// questionTime is how long a client waits before it asks again, as resolvers do.
const questionTime = time.Second

// ask sends a question, and returns nil when the right answer has come.
func ask(c net.Conn, id uint16) error {
	q := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("www.example.test."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}},
	}
	b, err := q.Pack()
	if err == nil {
		_, err = c.Write(b)
	}
	if err != nil {
		return err
	}
	c.SetReadDeadline(time.Now().Add(questionTime))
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
