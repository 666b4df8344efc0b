package dns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tandem-lb/tandem/internal/discovery"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// server runs a name server on loopback, by UDP and TCP.
func server(t *testing.T, answer dns.HandlerFunc) string {
	t.Helper()
	return serverAt(t, fmt.Sprint("127.0.0.1:", testenv.FreePort(t)), answer)
}

func serverAt(t *testing.T, at string, answer dns.HandlerFunc) string {
	t.Helper()
	l, err := net.Listen("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	p, err := net.ListenPacket("udp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*dns.Server{{Listener: l, Handler: answer}, {PacketConn: p, Handler: answer}} {
		started := make(chan struct{})
		s.NotifyStartedFunc = func() { close(started) }
		go s.ActivateAndServe()
		<-started
		t.Cleanup(func() { s.Shutdown() })
	}
	silent.mu.Lock()
	defer silent.mu.Unlock()
	maps.DeleteFunc(silent.known, func(s silence, _ bool) bool { return s.server == l.Addr().String() }) // an earlier server may have had this port
	return l.Addr().String()
}

// once is the first lookup of a watch.
func (r Resolver) once(ctx context.Context, name string) (discovery.Answer, error) {
	return r.follow(ctx, name, new(string))
}

func TestNamesAreLookedUp(t *testing.T) {
	at := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		a := new(dns.Msg).SetReply(q)
		add := func(s string) {
			rr, err := dns.NewRR(s)
			if err != nil {
				t.Error(err)
			}
			a.Answer = append(a.Answer, rr)
		}
		switch asked := q.Question[0]; {
		case asked.Name == "many.test." && asked.Qtype == dns.TypeA:
			for i := range 200 {
				add(fmt.Sprintf("many.test. 7 IN A 10.0.1.%d", i))
			}
			if w.LocalAddr().Network() == "udp" {
				a.Truncate(1232)
			}
		case asked.Name == "_http._tcp.app.test.":
			add("_http._tcp.app.test. 30 IN SRV 1 50 8080 one.test.")
			add("_http._tcp.app.test. 30 IN SRV 2 50 9090 none.test.")
		case asked.Name == "one.test." && asked.Qtype == dns.TypeA:
			add("one.test. 9 IN A 10.0.2.1")
		case asked.Name == "six.test." && asked.Qtype == dns.TypeAAAA:
			add("six.test. 9 IN AAAA fd00::1")
		case asked.Name == "broken.test.", asked.Qtype == dns.TypeA && (asked.Name == "half.test." || asked.Name == "six.test."):
			a.Rcode = dns.RcodeServerFailure
		case asked.Name == "none.test.":
			a.Rcode = dns.RcodeNameError
		}
		w.WriteMsg(a)
	})
	r := Resolver{Servers: []string{at}}
	if a, err := r.once(t.Context(), "many.test"); err != nil || len(a.Targets) != 200 || a.TTL != 7*time.Second {
		t.Errorf("a long answer: %d, %v, %v", len(a.Targets), a.TTL, err)
	}
	want := discovery.Target{Addr: netip.MustParseAddr("10.0.2.1"), Port: 8080, Weight: 50}
	if a, err := r.once(t.Context(), "_http._tcp.app.test"); err != nil || len(a.Targets) != 1 || a.Targets[0] != want || a.TTL != 9*time.Second {
		t.Errorf("services: %+v, %v", a, err)
	}
	if _, err := r.once(t.Context(), "none.test"); !errors.Is(err, discovery.ErrNone) {
		t.Errorf("no such name: %v", err)
	}
	if _, err := r.once(t.Context(), "broken.test"); err == nil || errors.Is(err, discovery.ErrNone) {
		t.Errorf("a server that fails: %v", err)
	}
	if _, err := r.once(t.Context(), "half.test"); err == nil || errors.Is(err, discovery.ErrNone) {
		t.Errorf("a server that fails for A, and knows no AAAA: %v", err)
	}
	if a, err := r.once(t.Context(), "six.test"); err != nil || len(a.Targets) != 1 || !a.No4 || a.No6 {
		t.Errorf("a server that fails for A, and knows an AAAA: %+v, %v", a, err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := r.once(ended, "one.test"); err == nil {
		t.Error("it goes on after its context has ended")
	}
}

func TestAnSRVTargetMayBeAnAddress(t *testing.T) {
	for _, tc := range []struct {
		targets []string // each has a later priority than the one before
		want    string
	}{
		{[]string{"10.0.0.7."}, "10.0.0.7:1"},
		{[]string{`10\.0\.0\.7.`}, "10.0.0.7:1"},
		{[]string{`10\.0\.0\.7\..`}, "10.0.0.7:1"},
		{[]string{"fd00::7."}, "[fd00::7]:1"},
		{[]string{"[FD00::7]."}, "[fd00::7]:1"},
		{[]string{"::ffff:10.0.0.7."}, "10.0.0.7:1"},
		{[]string{"10.0.0.7.", "a.test.", "fd00::7."}, "10.0.0.7:1 10.0.0.1:2:backup [fd00::7]:3:backup"},
		{[]string{"a.test.", `10\.0\.0\.7.`}, "10.0.0.1:1 10.0.0.7:2:backup"},
		{[]string{"10.0.0.256.", ".", "10.0.0.7."}, "10.0.0.7:3"},
	} {
		at := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
			a := new(dns.Msg).SetReply(q)
			asked := q.Question[0]
			header := dns.RR_Header{Name: asked.Name, Rrtype: asked.Qtype, Class: dns.ClassINET, Ttl: 30}
			switch {
			case asked.Qtype == dns.TypeSRV:
				for i, target := range tc.targets {
					a.Answer = append(a.Answer, &dns.SRV{Hdr: header, Priority: uint16(i), Port: uint16(i + 1), Target: target})
				}
			case asked.Name != "a.test.":
				a.Rcode = dns.RcodeRefused
			case asked.Qtype == dns.TypeA:
				a.Answer = append(a.Answer, &dns.A{Hdr: header, A: net.IPv4(10, 0, 0, 1)})
			}
			w.WriteMsg(a)
		})
		a, err := Resolver{Servers: []string{at}}.once(t.Context(), "_http._tcp.app.test")
		var got []string
		for _, one := range a.Targets {
			got = append(got, netip.AddrPortFrom(one.Addr, one.Port).String()+map[bool]string{true: ":backup"}[one.Backup])
		}
		if got := strings.Join(got, " "); got != tc.want || err != nil {
			t.Errorf("%q: %s, %v, want %s", tc.targets, got, err, tc.want)
		}
	}
}

func TestSRVPrioritiesAndWeights(t *testing.T) {
	for _, tc := range []struct {
		why     string
		records []string
		want    string // port, weight and backup of each target
	}{
		{"small weights stay", []string{"1 60 1 a.test.", "1 20 2 a.test."}, "1:60 2:20"},
		{"large weights are scaled", []string{"1 9000 1 a.test.", "1 1000 2 a.test.", "1 1 3 a.test."}, "1:256 2:28 3:1"},
		{"weight 0 gets very little", []string{"1 1 1 a.test.", "1 0 2 a.test."}, "1:256 2:1"},
		{"no weights", []string{"1 0 1 a.test.", "1 0 2 a.test."}, "1:1 2:1"},
		{"later priorities are backups", []string{"20 9000 2 a.test.", "10 50 1 a.test.", "30 5 3 a.test."}, "1:50 2:256:backup 3:5:backup"},
		{"the first priority has no address", []string{"10 50 1 none.test.", "20 50 2 a.test."}, "2:50"},
		{"a backup cannot be looked up", []string{"10 50 1 a.test.", "20 50 2 broken.test."}, "1:50 and the known backups"},
		{"a record names itself", []string{"10 50 1 _http._tcp.app.test.", "10 50 2 a.test."}, "2:50"},
	} {
		at := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
			a := new(dns.Msg).SetReply(q)
			switch asked := q.Question[0]; {
			case asked.Qtype == dns.TypeSRV:
				for _, r := range tc.records {
					rr, _ := dns.NewRR(asked.Name + " 30 IN SRV " + r)
					a.Answer = append(a.Answer, rr)
				}
			case asked.Name == "a.test." && asked.Qtype == dns.TypeA:
				rr, _ := dns.NewRR("a.test. 30 IN A 10.0.0.1")
				a.Answer = append(a.Answer, rr)
			case asked.Name == "broken.test.":
				a.Rcode = dns.RcodeServerFailure
			}
			w.WriteMsg(a)
		})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		a, err := Resolver{Servers: []string{at}}.once(ctx, "_http._tcp.app.test")
		cancel()
		slices.SortFunc(a.Targets, func(x, y discovery.Target) int { return int(x.Port) - int(y.Port) })
		var got []string
		for _, one := range a.Targets {
			got = append(got, fmt.Sprintf("%d:%d%s", one.Port, one.Weight, map[bool]string{true: ":backup"}[one.Backup]))
		}
		if a.NoBackups {
			got = append(got, "and the known backups")
		}
		if got := strings.Join(got, " "); got != tc.want || err != nil {
			t.Errorf("%s: %s, %v, want %s", tc.why, got, err, tc.want)
		}
	}
}
