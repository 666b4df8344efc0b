package check

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// nameServer answers by the first label of the name. It returns its address.
func nameServer(t *testing.T) netip.AddrPort {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	go dns.ActivateAndServe(nil, c, dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		label, _, _ := strings.Cut(q.Question[0].Name, ".")
		stray := new(dns.Msg).SetReply(q)
		stray.Id++
		w.WriteMsg(stray)
		w.WriteMsg(q) // as an echo service would
		if label != "silent" && q.Question[0].Qtype == dns.TypeSOA && q.RecursionDesired {
			w.WriteMsg(new(dns.Msg).SetRcode(q, dns.StringToRcode[label]))
		}
	}))
	return c.LocalAddr().(*net.UDPAddr).AddrPort()
}

func TestADNSCheckPassesOnlyWithItsOwnGoodResponse(t *testing.T) {
	addr := nameServer(t)
	for domain, want := range map[string]string{
		".": "<nil>", "www.test": "<nil>", "SERVFAIL.test.": "got SERVFAIL", "NXDOMAIN.test": "got NXDOMAIN", "silent.test": "no answer",
	} {
		a, err := New(Question{Kind: DNS, Domain: domain, Record: "SOA"})
		if err != nil {
			t.Fatal(err)
		}
		limit, silent := time.Minute, domain == "silent.test"
		if silent {
			limit = 300 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		err = a.Ask(ctx, addr, nil)
		cancel()
		if silent && FailureOf(err) != (Failure{Stage: StageConnect, Cause: CauseTimeout}) || !silent && !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", domain, err, want)
		}
	}
	for _, domain := range []string{"a..b", "a b", strings.Repeat("a", 64), strings.Repeat("a.", 200)} {
		if _, err := New(Question{Kind: DNS, Domain: domain}); err == nil {
			t.Errorf("%q is accepted", domain)
		}
	}
}

func TestALostDNSQueryIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		query, _ := dnsQuery(".", "NS")
		client, server := net.Pipe()
		go func() {
			two := make([]byte, 2*len(query))
			io.ReadFull(server, two)
			two[2] |= 0x80 // a response
			server.Write(two[:len(query)])
		}()
		began := time.Now()
		if _, err := exchangeDatagrams(t.Context(), client, query); err != nil || time.Since(began) != dnsResend {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestADNSCheckWithAProxyHeaderUsesTCPAndNamesItsAddresses(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	addr := l.Addr().(*net.TCPAddr).AddrPort()
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		want := fmt.Sprintf("PROXY TCP4 127.0.0.1 127.0.0.1 %d %d\r\n", c.RemoteAddr().(*net.TCPAddr).Port, addr.Port())
		got := make([]byte, len(want))
		io.ReadFull(c, got)
		stream := dns.Conn{Conn: c}
		if q, err := stream.ReadMsg(); err == nil && string(got) == want {
			stream.WriteMsg(new(dns.Msg).SetReply(q))
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	a, _ := New(Question{Kind: DNS, Preface: "PROXY UNKNOWN\r\n", NameAddresses: true})
	if err := a.Ask(ctx, addr, nil); err != nil {
		t.Error(err)
	}
}

func FuzzDNSResponse(f *testing.F) {
	query, _ := dnsQuery(".", "NS")
	f.Add(query)
	f.Add(append([]byte{0, 0, 0x80}, query[3:]...))
	f.Fuzz(func(t *testing.T, b []byte) {
		ours := len(b) >= 12 && b[0]|b[1] == 0 && b[2]&0x80 != 0
		if code, err := responseCode(query, b); ours != (err == nil) || ours && byte(code) != b[3]&15 {
			t.Errorf("%x: %v, %v", b, code, err)
		}
	})
}
