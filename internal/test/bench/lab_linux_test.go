package main

import (
	"encoding/json"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/labtest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	if args := os.Args[1:]; !proxyChild(args) && !checksChild(args) {
		os.Exit(lab.TestMain(m))
	}
}

func TestAFaultIsMeasuredBesideThePeer(t *testing.T) {
	testenv.ForCI(t)
	labtest.Need(t)
	if err := peerMissing(); err != nil {
		testenv.Missing(t, "the peers: %v", err)
	}
	t.Setenv(workVar, t.TempDir())
	if err := testenv.Tandem(tandemPath()); err != nil {
		t.Fatal(err)
	}
	o := options{n: 1, json: true, faults: []string{"power-loss"}, adverts: []time.Duration{0}, peers: []string{"keepalived-0.1s"}, watch: time.Second, sites: 2}
	var out, progress strings.Builder
	ok, err := failover(t.Context(), o, stacksFor(o, &progress), &out, &progress)
	t.Log(progress.String())
	if err != nil || !ok {
		t.Fatalf("ok %v, %v", ok, err)
	}
	var report Report
	if err := json.Unmarshal([]byte(out.String()), &report); err != nil {
		t.Fatalf("%v in %s", err, out.String())
	}
	var got []string
	for _, r := range report.Results {
		got = append(got, r.Fault+" "+r.Stack)
		if r.N != 1 || len(r.Trials) != 1 || r.Requests == 0 || r.MaxOwners == 0 || r.OutageMS.Max == 0 {
			t.Errorf("%s, %s: %+v", r.Fault, r.Stack, r)
			continue
		}
		if tr := r.Trials[0]; tr.Held == tr.Before || tr.Held == "" {
			t.Errorf("%s: %q was active when %s had lost its power", r.Stack, tr.Held, tr.Before)
		}
	}
	want := []string{"power-loss tandem", "power-loss keepalived-0.1s"}
	if !slices.Equal(got, want) {
		t.Errorf("results of %q, want %q", got, want)
	}
}

func TestTheChecksOfALargePoolAreMeasured(t *testing.T) {
	testenv.ForCI(t)
	labtest.Need(t)
	if _, err := twoCPUs(); err != nil {
		testenv.Missing(t, "two processors: %v", err)
	}
	t.Setenv(workVar, t.TempDir())
	if err := testenv.Tandem(tandemPath()); err != nil {
		t.Fatal(err)
	}
	cost, err := checksTrial(t.Context(), options{duration: time.Second}, ourProxy, "tcp", manyChecked)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range checkRows {
		if value := row.value(cost, cost); !(value > 0) {
			t.Errorf("%s: %v %s", row.name, value, row.unit)
		}
	}
}

func TestAFrozenHostStandsStillAndItsNeighbourDoesNot(t *testing.T) {
	labtest.Need(t)
	places := site.Config{VIP: vip, Prober: observerAddr, Client: site.HostSpec{Name: "client", Addrs: []netip.Prefix{clientAddr}}}
	for _, p := range balancers {
		places.Machines = append(places.Machines, site.HostSpec{Name: p.name, Addrs: []netip.Prefix{p.addr}})
	}
	s, err := site.New(t.Context(), places)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	for _, m := range s.Machines {
		for range 2 {
			if _, err := m.Start(lab.Command{Path: "/bin/sleep", Args: []string{"1000"}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	still := func(m *site.Machine) (stand int) {
		t.Helper()
		list, err := m.Processes()
		if err != nil || len(list) != 2 {
			t.Fatalf("%s has %v, %v; want two processes", m.Name(), list, err)
		}
		for _, p := range list {
			if site.Stopped(p.PID) {
				stand++
			}
		}
		return stand
	}
	if err := site.Freeze(s.Machines[0].Processes); err != nil {
		t.Fatal(err)
	}
	if a, b := still(s.Machines[0]), still(s.Machines[1]); a != 2 || b != 0 {
		t.Errorf("%d of a's and %d of b's two stand still, want 2 and 0", a, b)
	}
	if err := site.Thaw(s.Machines[0].Processes); err != nil {
		t.Fatal(err)
	}
	testenv.Until(t, "the thawed machine runs", func() bool { return still(s.Machines[0]) == 0 })
}

func TestADistantUploadIsMeasuredBesideCaddy(t *testing.T) {
	testenv.ForFullCI(t)
	labtest.Need(t)
	o := options{n: 1, scenarios: []string{"far-h3-upload"}, peers: []string{"caddy"}}
	if err := proxyMissing(o); err != nil {
		testenv.Missing(t, "the peer: %v", err)
	}
	t.Setenv(workVar, t.TempDir())
	if err := testenv.Tandem(tandemPath()); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := runProxies(t.Context(), o, &out, &out); err != nil {
		t.Errorf("%v:\n%s", err, &out)
	}
}
