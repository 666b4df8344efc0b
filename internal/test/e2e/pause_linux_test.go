package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// pausedPair lets the active's machine stand still for two seconds after the takeover. A client sends a request on its idle
// connection meanwhile, and must get the response.
func pausedPair(s *site, before func()) (woken string) {
	s.conf = strings.Replace(briefly(pairConf("")), "[proxy]\n", "[proxy]\npause_time = '30s'\n", 1)
	woken = s.pair()
	s.untilLossless(other(woken))
	kept := s.keepAlives(1)[0]
	s.untilKnown(other(woken), 1)
	before()

	s.signalAll(woken, syscall.SIGSTOP)
	s.must(s.hosts[woken].Isolate())
	s.must(kept.request("/"))
	s.untilState(other(woken), "active")
	time.Sleep(2 * time.Second) // the pause
	s.must(s.hosts[woken].Unisolate())
	s.signalAll(woken, syscall.SIGCONT)
	if _, err := kept.response(); err != nil {
		s.t.Errorf("a request on a kept connection to a paused balancer: got %v, want its response", err)
	}
	return woken
}

// Requests outlast the pause, and drain_time, too.
func TestAPauseEndsNoConnection(t *testing.T) {
	s := newSite(t)
	var busy *waiters
	woken := pausedPair(s, func() { busy = s.wait(5, 15*time.Second) })
	busy.answered()
	s.untilSays(other(woken), "why", "The machine of "+woken+", or its keeper, stood still for")
}

// browsers is keepAlives for clients that call themselves browsers.
func (s *site) browsers(n int) (all []*conn) {
	for range n {
		c := s.kept(s.dial())
		s.must(c.request("/", "User-Agent: Mozilla/5.0", "Accept-Language: en"))
		_, err := c.response()
		s.must(err)
		all = append(all, c)
	}
	return all
}

// The pause ends when the idle connection has been reset. If that took pause_time, the others would be lost.
func TestAFailoverResetsOnlyTheIdleConnectionsOfBrowsersAtOnce(t *testing.T) {
	s := newSite(t)
	s.conf = strings.Replace(briefly(pairConf("")), "[proxy]\n", "[proxy]\npause_time = '30s'\n", 1)
	paused := s.pair()
	s.untilLossless(other(paused))
	script, conns := s.keepAlives(1)[0], s.browsers(3)
	idle, sent, sending := conns[0], conns[1], conns[2]
	s.until("the backup knows that they are idle", func() (bool, string) {
		st, err := s.status(other(paused))
		return err == nil && st.Groups[0].Tickle.IdleReports >= len(conns), fmt.Sprint(err)
	})

	s.signalAll(paused, syscall.SIGSTOP)
	s.must(sent.request("/")) // the paused host has it
	s.must(s.hosts[paused].Isolate())
	s.must(sending.request("/"))
	idle.SetDeadline(time.Now().Add(testenv.Patience))
	if _, err := idle.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("an idle connection: got %v, want a reset", err)
	}
	s.must(s.hosts[paused].Unisolate())
	s.signalAll(paused, syscall.SIGCONT)
	s.must(script.request("/"))
	for _, c := range []*conn{sent, sending, script} {
		if _, err := c.response(); err != nil {
			t.Errorf("a request to a paused balancer: got %v, want its response", err)
		}
	}
}

// Many firewalls let only a SYN begin a connection. They drop a client's answer to the prompt, so nothing resets it.
func TestAnIdleConnectionThatAFirewallKeepsFromItsResetGoesOnAfterAPause(t *testing.T) {
	s := newSite(t)
	s.conf = strings.Replace(briefly(pairConf("")), "[proxy]\n", "[proxy]\npause_time = '30s'\n", 1)
	paused := s.pair()
	backup := other(paused)
	s.untilLossless(backup)
	s.nft(backup, "table inet wall { chain in { type filter hook input priority 0; ip daddr "+vip.String()+" tcp flags != syn ct state new drop; }; }\n")
	idle := s.browsers(1)[0]
	s.until("the backup knows that it is idle", func() (bool, string) {
		st, err := s.status(backup)
		return err == nil && st.Groups[0].Tickle.IdleReports > 0, fmt.Sprint(err)
	})

	s.signalAll(paused, syscall.SIGSTOP)
	s.must(s.hosts[paused].Isolate())
	s.untilItLogs(backup, "reset the idle connections")
	if tables := s.tables(backup); strings.Contains(tables, "idle") {
		t.Errorf("a table keeps the packets of a client that it has not reset:\n%s", tables)
	}
	s.must(s.hosts[paused].Unisolate())
	s.signalAll(paused, syscall.SIGCONT)
	if _, err := idle.get("/"); err != nil {
		t.Errorf("a request after the pause: got %v, want its response", err)
	}
}

// A keeper that is the first process of its namespace has the short lease of a container.
func TestAContainerThatIsFrozenBeyondItsLeaseKeepsItsConnections(t *testing.T) {
	testenv.ForFullCI(t)
	s := newSite(t)
	file := filepath.Join(t.TempDir(), "tandem.toml")
	write(t, file, pairConf(""))
	for _, lb := range balancers {
		s.logs[lb] = new(testsite.Tail)
		script := `exec unshare --pid --fork --mount-proc "$0" lb --config "$1"`
		unshare, err := s.hosts[lb].Start(lab.Command{Path: "/bin/sh", Args: []string{"-c", script, s.exe(lb), file}, Stderr: s.logs[lb]})
		s.must(err)
		s.procs[lb] = unshare
	}
	frozen := s.settled()
	s.untilLossless(other(frozen))
	busy := s.wait(5, 20*time.Second)
	lastUsed := time.Now()
	s.untilKnown(other(frozen), 5)

	keeper := s.childrenOf(s.procs[frozen].Pid())
	all := append(keeper, s.childrenOf(keeper[0])...)
	signal := func(sig syscall.Signal) {
		for _, pid := range all {
			s.must(syscall.Kill(pid, sig))
		}
	}
	signal(syscall.SIGSTOP)
	s.until("the lease has ended", func() (bool, string) { return !s.holds(frozen), "the VIP is still there" })
	time.Sleep(time.Until(lastUsed.Add(38 * time.Second))) // longer than a drain's keepalive would keep a client
	signal(syscall.SIGCONT)
	busy.answered()
	s.untilOwnedBy(other(frozen))
}

func TestEitherBalancerCanBeRebootedAfterAPause(t *testing.T) {
	t.Parallel()
	t.Run("the one that woke", func(t *testing.T) {
		s := newSite(t)
		woken := pausedPair(s, func() { s.keepAlives(1) })
		followRebootAdvice(s, woken, "after a drain")
	})
	t.Run("the active one", func(t *testing.T) {
		s := newSite(t)
		var idle *conn
		woken := pausedPair(s, func() { idle = s.keepAlives(1)[0] })
		followRebootAdvice(s, other(woken), "after a handover")
		if _, err := idle.get("/"); err != nil {
			t.Errorf("a connection from before the pause: got %v, want it kept", err)
		}
	})
}
