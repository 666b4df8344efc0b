package dns

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tandem-lb/tandem/internal/discovery"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// from answers a query from records in the form of a zone file. A name without any does not exist.
func from(q *dns.Msg, records ...string) *dns.Msg {
	a := new(dns.Msg).SetRcode(q, dns.RcodeNameError)
	a.RecursionAvailable, a.Compress = true, true
	for _, text := range records {
		if rr, _ := dns.NewRR(text); rr.Header().Name == q.Question[0].Name {
			if a.Rcode = dns.RcodeSuccess; rr.Header().Rrtype == q.Question[0].Qtype {
				a.Answer = append(a.Answer, rr)
			}
		}
	}
	return a
}

func zone(records ...string) dns.HandlerFunc {
	return func(w dns.ResponseWriter, q *dns.Msg) { w.WriteMsg(from(q, records...)) }
}

func mute(dns.ResponseWriter, *dns.Msg) {}

func isSilent(server string, kind uint16) bool {
	is, _ := silent.about(server, dns.Question{Qtype: kind})
	return is
}

// instances returns the records of a service with n hosts.
func instances(n int) (records []string) {
	for i := range n {
		records = append(records, fmt.Sprintf("_http._tcp.app.test. SRV 1 1 80 host%d.app.test.", i),
			fmt.Sprintf("host%d.app.test. A 10.0.0.%d", i, i), fmt.Sprintf("app.test. A 10.0.0.%d", i))
	}
	return records
}

// outcome describes the result of a lookup.
func outcome(a discovery.Answer, err error) string {
	switch {
	case errors.Is(err, discovery.ErrNone):
		return "none"
	case err != nil:
		return "failure"
	}
	var addrs []string
	for _, t := range a.Targets {
		addrs = append(addrs, t.Addr.String())
	}
	slices.Sort(addrs)
	return strings.Join(addrs, " ")
}

func TestAnAnswerThatIsCutWithoutNoticeIsFetchedByTCP(t *testing.T) {
	for _, tc := range []struct {
		why, name     string
		edns, tcp     bool
		all, cut, got int
	}{
		{"SRV records fill a datagram", "_http._tcp.app.test", true, true, 30, 19, 30},
		{"addresses fill a datagram", "app.test", true, true, 100, 50, 100},
		{"three records without EDNS", "app.test", false, true, 30, 3, 30},
		{"the server does not answer by TCP", "app.test", true, false, 50, 50, 50},
	} {
		t.Run(tc.why, func(t *testing.T) {
			t.Parallel()
			at := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
				a := from(q, instances(tc.all)...)
				if w.LocalAddr().Network() == "udp" {
					a.Answer = a.Answer[:min(len(a.Answer), tc.cut)]
				} else if !tc.tcp {
					return
				}
				if tc.edns {
					a.SetEdns0(1232, false)
				}
				w.WriteMsg(a)
			})
			if a, err := (Resolver{Servers: []string{at}}).once(t.Context(), tc.name); err != nil || len(a.Targets) != tc.got {
				t.Errorf("%d backends, want %d; %v", len(a.Targets), tc.got, err)
			}
		})
	}
}

// The second server answers no question for an address until all targets are asked for, and the first never answers.
func TestASilentServerHoldsUpNoTarget(t *testing.T) {
	t.Parallel()
	const targets = 15
	var asked sync.Map
	var count atomic.Int32
	all := make(chan struct{})
	first := server(t, mute)
	second := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		if q.Question[0].Qtype == dns.TypeA {
			if _, again := asked.LoadOrStore(q.Question[0].Name, true); !again && count.Add(1) == targets {
				close(all)
			}
			select {
			case <-all:
			case <-t.Context().Done():
			}
		}
		w.WriteMsg(from(q, instances(targets)...))
	})
	r := Resolver{Servers: []string{first, second}}
	if a, err := r.once(t.Context(), "_http._tcp.app.test"); err != nil || len(a.Targets) != targets || a.No6 {
		t.Errorf("%+v, %v", a, err)
	}
	testenv.Until(t, "the first server counts as silent", func() bool { return isSilent(first, dns.TypeA) })
	if got := outcome(r.once(t.Context(), "gone.test")); got != "none" {
		t.Errorf("a name that does not exist: %s", got)
	}
}

func TestASlowServerCountsMoreThanALaterOneThatDeniesTheName(t *testing.T) {
	t.Parallel()
	denied := make(chan struct{})
	deny := sync.OnceFunc(func() { close(denied) })
	own := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		<-denied
		w.WriteMsg(from(q, "app.test. A 10.0.0.1"))
	})
	public := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		if w.WriteMsg(from(q)); q.Question[0].Qtype == dns.TypeA {
			deny()
		}
	})
	if got := outcome(Resolver{Servers: []string{own, public}}.once(t.Context(), "app.test")); got != "10.0.0.1" {
		t.Error(got)
	}
}

func TestAServerThatAnswersAgainIsNoLongerSilent(t *testing.T) {
	first, second := server(t, zone("app.test. A 10.0.0.1")), server(t, zone("app.test. A 10.0.0.2"))
	silent.record(first, dns.Question{Name: "app.test.", Qtype: dns.TypeA}, true)
	testenv.Until(t, "the first server counts again", func() bool {
		return outcome(Resolver{Servers: []string{first, second}}.once(t.Context(), "app.test")) == "10.0.0.1" && !isSilent(first, dns.TypeA)
	})
}

func TestOddServers(t *testing.T) {
	const record = "app.test. A 10.0.0.1"
	var seen sync.Map
	for why, tc := range map[string]struct {
		first dns.HandlerFunc
		want  string
	}{
		"it knows no EDNS": {func(w dns.ResponseWriter, q *dns.Msg) {
			if q.IsEdns0() != nil {
				w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeFormatError))
				return
			}
			w.WriteMsg(from(q, record))
		}, "10.0.0.1"},
		"the first datagram is lost": {func(w dns.ResponseWriter, q *dns.Msg) {
			if _, again := seen.LoadOrStore(q.Question[0], true); again {
				w.WriteMsg(from(q, record))
			}
		}, "10.0.0.1"},
		"it refers to the root": {func(w dns.ResponseWriter, q *dns.Msg) {
			a := new(dns.Msg).SetReply(q)
			rr, _ := dns.NewRR(". NS root.test.")
			a.Ns = []dns.RR{rr}
			w.WriteMsg(a)
		}, "failure"},
		"it answers another question": {func(w dns.ResponseWriter, q *dns.Msg) {
			q.Question[0].Name = "other.test."
			w.WriteMsg(from(q))
		}, "failure"},
		"it knows no such name, and fails for AAAA": {func(w dns.ResponseWriter, q *dns.Msg) {
			a := from(q)
			if q.Question[0].Qtype == dns.TypeAAAA {
				a.Rcode = dns.RcodeServerFailure
			}
			w.WriteMsg(a)
		}, "none"},
	} {
		t.Run(why, func(t *testing.T) {
			t.Parallel()
			if got := outcome(Resolver{Servers: []string{server(t, tc.first)}}.once(t.Context(), "app.test")); got != tc.want {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}

// The second server has the public address of the name, and the first answers only after it.
func TestASlowServerCountsMoreThanALaterOneWithAnotherAddress(t *testing.T) {
	t.Parallel()
	var seen sync.Map
	own := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		if _, again := seen.LoadOrStore(q.Id, true); again || q.Question[0].Name == "quick.test." {
			w.WriteMsg(from(q, "app.test. A 10.0.0.1", "quick.test. A 10.0.0.2"))
		}
	})
	public := server(t, zone("app.test. A 192.0.2.1", "app.test. AAAA 2001:db8::1"))
	r := Resolver{Servers: []string{own, public}}
	if got := outcome(r.once(t.Context(), "quick.test")); got != "10.0.0.2" {
		t.Fatal(got)
	}
	if got := outcome(r.once(t.Context(), "app.test")); got != "10.0.0.1" {
		t.Error(got)
	}
}

func TestAServerThatIgnoresOneNameStillCountsForAnother(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	var seen sync.Map
	own := server(t, func(w dns.ResponseWriter, q *dns.Msg) {
		if _, again := seen.LoadOrStore(q.Id, true); (again || !slow.Load()) && q.Question[0].Name == "app.test." {
			w.WriteMsg(from(q, "app.test. A 10.0.0.1"))
		}
	})
	r := Resolver{Servers: []string{own, server(t, zone("app.test. A 192.0.2.1", "other.test. A 192.0.2.2"))}}
	for _, tc := range [][2]string{{"app.test", "10.0.0.1"}, {"other.test", "192.0.2.2"}, {"app.test", "10.0.0.1"}} {
		if got := outcome(r.once(t.Context(), tc[0])); got != tc[1] {
			t.Errorf("%s: %s, want %s", tc[0], got, tc[1])
		}
		slow.Store(true)
	}
}

func TestAnAnswerForOneNameEndsTheSilenceForAll(t *testing.T) {
	s, app := silences{known: map[silence]bool{}}, dns.Question{Name: "app.test."}
	s.record("a", app, true)
	s.record("a", dns.Question{Name: "other.test."}, false)
	if is, known := s.about("a", app); is || !known {
		t.Errorf("silent: %v, known: %v", is, known)
	}
}

func TestSilencesAreBounded(t *testing.T) {
	s := silences{known: map[silence]bool{}}
	for i := range maxSilences + 10 {
		s.record("a", dns.Question{Name: fmt.Sprint(i)}, true)
	}
	if is, _ := s.about("a", dns.Question{Name: "new"}); !is || len(s.known) > maxSilences {
		t.Errorf("silent: %v, with %d records", is, len(s.known))
	}
}

func TestAnAnswerThatOvertakesAnUnknownServerExpiresAtOnce(t *testing.T) {
	t.Parallel()
	r := Resolver{Servers: []string{server(t, mute), server(t, zone("app.test. 20 A 192.0.2.1"))}}
	if a, err := r.once(t.Context(), "app.test"); err != nil || len(a.Targets) != 1 || a.TTL != 0 {
		t.Errorf("at first: %+v, %v", a, err)
	}
	testenv.Until(t, "the first server counts as silent", func() bool { return isSilent(r.Servers[0], dns.TypeA) })
	if a, err := r.once(t.Context(), "app.test"); err != nil || a.TTL != 20*time.Second {
		t.Errorf("later: %+v, %v", a, err)
	}
}
