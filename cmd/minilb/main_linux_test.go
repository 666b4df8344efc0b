package main_test

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

// Each fault hits the active balancer, and is undone before the next one. A balancer that was cut off or paused comes
// back as a second active, and is fenced. So the fault after that needs a claim from a balancer that was fenced.
func TestTheVIPMovesBackAndForth(t *testing.T) {
	labtest.Need(t)
	p := newPair(t)
	for _, fault := range []struct {
		name     string
		do, undo func(*balancer) error
	}{
		{"cut cable", (*balancer).Isolate, (*balancer).Unisolate},
		{"pause", signal(syscall.SIGSTOP), signal(syscall.SIGCONT)},
		{"crash", (*balancer).kill, (*balancer).start},
		{"shutdown", (*balancer).stop, (*balancer).start},
	} {
		active, backup := p.untilSettled()
		t.Logf("%s of %s", fault.name, active.Name())
		check(t, fault.do(active))
		p.untilServedBy(backup)
		check(t, fault.undo(active))
	}
	p.untilSettled()
}

const vip, seeds = "192.168.42.42", "192.168.42.11,192.168.42.12"

// pair is two balancers, an app with its agent, and a client that asks the VIP all the time.
type pair struct {
	*site.Site
	t        *testing.T
	lb1, lb2 *balancer
}

func newPair(t *testing.T) *pair {
	testenv.StartsTandem(t)
	tandem, minilb := filepath.Join(t.TempDir(), "tandem"), filepath.Join(t.TempDir(), "minilb")
	check(t, testenv.Tandem(tandem))
	if out, err := exec.Command("go", "run", "-exec", "cp", ".", minilb).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	host := func(name, number string) site.HostSpec {
		return site.HostSpec{Name: name, Addrs: []netip.Prefix{netip.MustParsePrefix("192.168.42." + number + "/24")}}
	}
	s, err := site.New(t.Context(), site.Config{
		Machines: []site.HostSpec{host("lb1", "11"), host("lb2", "12"), host("web1", "21")},
		Client:   host("client", "100"),
		VIP:      netip.MustParseAddr(vip),
		Prober:   netip.MustParseAddr("192.168.42.250"),
		Load:     client.Config{Target: netip.MustParseAddrPort(vip + ":80"), Paced: true, MaxOpen: 4},
	})
	check(t, err)
	p := &pair{
		Site: s, t: t,
		lb1: &balancer{Machine: s.Machines[0], exe: minilb, addr: "192.168.42.11"},
		lb2: &balancer{Machine: s.Machines[1], exe: minilb, addr: "192.168.42.12"},
	}
	t.Cleanup(func() {
		t.Logf("lb1:\n%s\nlb2:\n%s", &p.lb1.Log, &p.lb2.Log)
		s.Close()
	})
	s.Observe(s.Machines...)
	check(t, p.lb1.start())
	check(t, p.lb2.start())
	agent := []string{"agent", "--pool", "web", "--port", "3000", "--join", seeds, "--", tandem, "webapp"}
	_, err = s.Machines[2].Start(lab.Command{Path: tandem, Args: agent})
	check(t, err)
	return p
}

// untilSettled waits until one balancer serves, and the other one stands by without the VIP.
func (p *pair) untilSettled() (active, backup *balancer) {
	p.t.Helper()
	since := p.Log.Now()
	testenv.Until(p.t, "one balancer serves, and the other is a backup", func() bool {
		active, backup = p.lb1, p.lb2
		if p.Owner() == backup.Name() {
			active, backup = backup, active
		}
		served := slices.ContainsFunc(p.Log.Since(since), client.Request.Good)
		return served && p.Owner() == active.Name() && backup.standsBy()
	})
	return active, backup
}

func (p *pair) untilServedBy(b *balancer) {
	p.t.Helper()
	testenv.Until(p.t, b.Name()+" alone answers ARP for the VIP", func() bool { return p.Owner() == b.Name() })
	since := p.Log.Now()
	testenv.Until(p.t, "the app answers a new request", func() bool {
		return slices.ContainsFunc(p.Log.Since(since), func(r client.Request) bool { return r.Start > since && r.Good() })
	})
}

type balancer struct {
	*site.Machine
	exe, addr string
	process   *lab.Process
}

func (b *balancer) start() (err error) {
	args := []string{"-addr", b.addr, "-vip", vip, "-join", seeds}
	b.process, err = b.Start(lab.Command{Path: b.exe, Args: args, Stderr: &b.Log})
	return err
}

func (b *balancer) kill() error {
	defer b.process.Wait()
	return b.process.Signal(syscall.SIGKILL)
}

func (b *balancer) stop() error {
	if err := b.process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return b.process.Wait()
}

func (b *balancer) standsBy() bool {
	changes := strings.Split(b.Log.String(), "election state=")
	addrs, err := b.Addrs()
	hasVIP := slices.Contains(addrs, netip.MustParsePrefix(vip+"/32"))
	return err == nil && !hasVIP && strings.HasPrefix(changes[len(changes)-1], "backup")
}

func signal(s syscall.Signal) func(*balancer) error {
	return func(b *balancer) error { return b.process.Signal(s) }
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
