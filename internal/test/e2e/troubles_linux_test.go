package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/textproto"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// inbox is a mail server and a chat.
type inbox struct {
	mu           sync.Mutex
	mails, chats []string
}

func (in *inbox) add(to *[]string, text string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	*to = append(*to, text)
}

func (in *inbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var post struct{ Text string }
	if json.NewDecoder(r.Body).Decode(&post) == nil {
		in.add(&in.chats, post.Text)
	}
}

func (in *inbox) serveMail(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		smtp := textproto.NewConn(c)
		smtp.PrintfLine("220 ready")
		for line, err := smtp.ReadLine(); err == nil; line, err = smtp.ReadLine() {
			if line == "DATA" {
				smtp.PrintfLine("354 go on")
				mail, _ := smtp.ReadDotBytes()
				in.add(&in.mails, string(mail))
			}
			smtp.PrintfLine("250 done")
		}
		c.Close()
	}
}

// The hooks are those of the manual.
func TestAnOutageIsToldOnceByMailAndChat(t *testing.T) {
	requireProgram(t, "curl", "curl")
	requireProgram(t, "jq", "jq")
	s := newSite(t)
	listen := func(host string, port uint16) net.Listener {
		l, err := s.hosts[host].Listen("tcp", netip.AddrPortFrom(addrOf(host), port))
		s.must(err)
		t.Cleanup(func() { l.Close() })
		return l
	}
	var in inbox
	var broken atomic.Bool
	go in.serveMail(listen("web2", 25))
	go http.Serve(listen("web2", 80), &in)
	go http.Serve(listen("web1", 3000), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if broken.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	secret := filepath.Join(openDir(t), "chat.curl")
	s.must(os.WriteFile(secret, fmt.Appendf(nil, "url = \"http://%v/\"\n", addrOf("web2")), 0o644))
	s.conf = pairConf("") + fmt.Sprintf("backends = [\"%v:3000 name=shop1\"]\ncheck = { http = \"/\" }\n", addrOf("web1"))
	for _, b := range blocksOf(t, "operate/monitor") {
		if strings.Contains(b.Text(), `["trouble"]`) {
			s.conf += strings.NewReplacer("mail.example.com", addrOf("web2").String(), "/etc/tandem/chat.curl", secret).Replace(b.Text()) + "\n"
		}
	}
	s.startLB("lb1", "lb2")
	active := s.untilOwnedBy("")
	s.untilNoTrouble(active)
	untilTold := func(subjects ...string) {
		t.Helper()
		var got []string
		s.until(fmt.Sprintf("there are %d mails and posts", len(subjects)), func() (bool, string) {
			in.mu.Lock()
			defer in.mu.Unlock()
			got = nil
			for _, mail := range in.mails {
				subject, _, _ := strings.Cut(strings.TrimPrefix(mail, "Subject: "), "\n")
				got = append(got, subject)
			}
			return len(got) >= len(subjects) && len(in.chats) == len(got), fmt.Sprintf("%q and %q", in.mails, in.chats)
		})
		if !slices.Equal(got, subjects) {
			t.Fatalf("the mails have the subjects %q, want %q: %q", got, subjects, in.mails)
		}
	}

	const requests = 25
	visit := func(want int) {
		t.Helper()
		for range requests {
			if r, err := s.fetchOnce(netip.AddrPortFrom(vip, 80), "shop"); err != nil || r.StatusCode != want {
				t.Fatalf("a client has got %+v, %v; want %d", r, err, want)
			}
		}
	}

	broken.Store(true)
	s.untilStatusSays(active, "No backend of pool web is up (shop1)")
	found, fails := s.doctor(active, "--wire", "100ms")
	if !fails || !slices.ContainsFunc(found, func(f finding) bool { return f.ID == "backends-missing" && f.Level == "error" }) {
		t.Errorf("the doctor fails: %v, and finds %+v", fails, found)
	}
	s.untilSays(active, "status --json", `"troubles": [`, `"outage": true`)
	s.run(active, "status", "--health")
	untilTold("pool web: trouble began")

	next := other(active)
	s.untilSays(next, "timeline --kind trouble --node "+next, "outage of pool web: began")
	s.power(active, false)
	s.untilOwnedBy(next)
	visit(http.StatusServiceUnavailable)
	untilTold("pool web: trouble began", "balancer "+active+": trouble began")

	broken.Store(false)
	s.untilSays(next, "timeline --kind backend --last 1", "shop1 (192.168.42.21:3000) in web: down → up")
	visit(http.StatusOK)
	s.untilSays(next, "why shop1", "shop1 (192.168.42.21:3000) in pool web", "The last incident of pool web", fmt.Sprintf(": %d requests failed in", requests))
	untilTold("pool web: trouble began", "balancer "+active+": trouble began", "pool web: trouble ended")
	if post := in.chats[0]; !strings.HasPrefix(post, "Outage: No backend of pool web is up (shop1)") {
		t.Errorf("the first post is %q", post)
	}
	s.untilSays(next, "backends", "shop1")
}
