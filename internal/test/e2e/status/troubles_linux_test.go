package status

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

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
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
	rig.RequireProgram(t, "curl", "curl")
	rig.RequireProgram(t, "jq", "jq")
	s := rig.NewSite(t)
	listen := func(host string, port uint16) net.Listener {
		l, err := s.Hosts[host].Listen("tcp", netip.AddrPortFrom(rig.AddrOf(host), port))
		s.Must(err)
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
	secret := filepath.Join(rig.OpenDir(t), "chat.curl")
	s.Must(os.WriteFile(secret, fmt.Appendf(nil, "url = \"http://%v/\"\n", rig.AddrOf("web2")), 0o644))
	s.Conf = rig.PairConf("") + fmt.Sprintf("backends = [\"%v:3000 name=shop1\"]\ncheck = { http = \"/\" }\n", rig.AddrOf("web1"))
	for _, b := range rig.BlocksOf(t, "operate/monitor") {
		if strings.Contains(b.Text(), `["trouble"]`) {
			s.Conf += strings.NewReplacer("mail.example.com", rig.AddrOf("web2").String(), "/etc/tandem/chat.curl", secret).Replace(b.Text()) + "\n"
		}
	}
	s.StartLB("lb1", "lb2")
	active := s.UntilOwnedBy("")
	s.UntilNoTrouble(active)
	untilTold := func(subjects ...string) {
		t.Helper()
		var got []string
		s.Until(fmt.Sprintf("there are %d mails and posts", len(subjects)), func() (bool, string) {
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
			if r, err := s.FetchOnce(netip.AddrPortFrom(rig.VIP, 80), "shop"); err != nil || r.StatusCode != want {
				t.Fatalf("a client has got %+v, %v; want %d", r, err, want)
			}
		}
	}

	broken.Store(true)
	s.UntilStatusSays(active, "No backend of pool web is up (shop1)")
	found, fails := s.Doctor(active, "--wire", "100ms")
	if !fails || !slices.ContainsFunc(found, func(f rig.Finding) bool { return f.ID == "backends-missing" && f.Level == "error" }) {
		t.Errorf("the doctor fails: %v, and finds %+v", fails, found)
	}
	s.UntilSays(active, "status --json", `"troubles": [`, `"outage": true`)
	s.Run(active, "status", "--health")
	untilTold("pool web: trouble began")

	next := rig.Other(active)
	s.UntilSays(next, "timeline --kind trouble --node "+next, "outage of pool web: began")
	s.Power(active, false)
	s.UntilOwnedBy(next)
	visit(http.StatusServiceUnavailable)
	untilTold("pool web: trouble began", "balancer "+active+": trouble began")

	broken.Store(false)
	s.UntilSays(next, "timeline --kind backend --last 1", "shop1 (192.168.42.21:3000) in web: down → up")
	visit(http.StatusOK)
	s.UntilSays(next, "why shop1", "shop1 (192.168.42.21:3000) in pool web", "The last incident of pool web", fmt.Sprintf(": %d requests failed in", requests))
	untilTold("pool web: trouble began", "balancer "+active+": trouble began", "pool web: trouble ended")
	if post := in.chats[0]; !strings.HasPrefix(post, "Outage: No backend of pool web is up (shop1)") {
		t.Errorf("the first post is %q", post)
	}
	s.UntilSays(next, "backends", "shop1")
}
