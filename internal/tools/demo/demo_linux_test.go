package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/owners"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	if len(os.Args) > 1 && (os.Args[1] == "lb" || os.Args[1] == "agent") {
		fmt.Println("this is no tandem")
		os.Exit(3)
	}
	os.Exit(lab.TestMain(m))
}

// rogue claims the VIP on web3 beside the active balancer, until the observers have proved two
// owners.
func rogue(s *demoSite, fault string) error {
	if fault != PowerBack {
		return nil
	}
	m := find(s.machines, "web3")
	change := func(do func(netlink.Link, *netlink.Addr) error) error {
		return m.Do(func() error {
			link, err := netlink.LinkByName("eth0")
			if err != nil {
				return err
			}
			addr, err := netlink.ParseAddr(netip.PrefixFrom(vip, 32).String())
			if err != nil {
				return err
			}
			return do(link, addr)
		})
	}
	from := s.Log.Now()
	if err := change(netlink.AddrAdd); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.Watching, testenv.Patience)
	defer cancel()
	if !testenv.Poll(ctx, func() bool { return s.Owners.Report(owners.Window{From: from, To: s.Log.Now()}).Max >= 2 }) {
		return errors.New("two owners were not seen")
	}
	return change(netlink.AddrDel)
}

// The demo itself checks its promises. Here two faults are enough.
func TestASecondOwnerIsSeenAndNamed(t *testing.T) {
	testenv.ForCI(t)
	labtest.Need(t)
	exe := filepath.Join(t.TempDir(), "tandem")
	if err := testenv.Tandem(exe); err != nil {
		t.Fatal(err)
	}
	var out, progress bytes.Buffer
	opt := Options{
		JSON: true, Keep: true, Exe: exe,
		In:         strings.NewReader("load\nlb1 version\nquit\n"),
		faults:     Faults[:2],
		afterFault: rogue,
	}
	ok, err := Run(t.Context(), opt, &out, &progress)
	t.Log(progress.String())
	if err != nil {
		t.Fatal(err)
	}
	var r Report
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		t.Fatalf("%v in %q", err, out.String())
	}
	if ok || r.OK {
		t.Error("ok, with two owners")
	}
	if len(r.Faults) != 2 {
		t.Fatalf("%d faults, want 2", len(r.Faults))
	}
	for _, f := range r.Faults {
		want := 1
		if f.Name == PowerBack {
			want = 2
		}
		if f.MaxOwners != want || !isBalancer(f.ActiveAfter) || f.Requests < requestsMin {
			t.Errorf("%+v: want %d owners at once, one balancer active at the end, and 200 requests", f, want)
		}
	}
	if f := r.Faults[0]; f.ActiveAfter == f.ActiveBefore {
		t.Errorf("%s: the dead host is active", f.Name)
	}
	for _, part := range []string{"http://127.0.0.1:", "req/s", "power-back: the VIP had 2 owners at once"} {
		if !strings.Contains(progress.String(), part) {
			t.Errorf("nothing says %q", part)
		}
	}
}

func TestAStartThatFailsIsAnErrorWithTheDaemonsLastWords(t *testing.T) {
	labtest.Need(t)
	var out, progress bytes.Buffer
	ok, err := Run(t.Context(), Options{JSON: true}, &out, &progress)
	if ok || err == nil || !strings.Contains(err.Error(), "ended unexpectedly") {
		t.Errorf("got %v, %v; want the daemon that ended unexpectedly", ok, err)
	}
	if want := `{"balancers":2,"backends":3,"faults":[],"ok":false}` + "\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
	if !strings.Contains(progress.String(), "this is no tandem") {
		t.Errorf("the last words are missing in %s", progress.String())
	}
}
