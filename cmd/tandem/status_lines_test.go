package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestAnEmptyPoolGetsAdviceForItself(t *testing.T) {
	l := backendList{pools: []string{"primary", "web"}, Backends: []backendRow{{Pool: "primary"}}}
	var out strings.Builder
	if err := l.keep([]string{"web"}); err != nil {
		t.Fatal(err)
	}
	if err := l.print(&out, status.Cluster{}); err != nil || !strings.Contains(out.String(), "tandem agent --pool web") {
		t.Errorf("%v: %s", err, &out)
	}
}

func TestOnlyAValidCertificateIsCalledValid(t *testing.T) {
	now := time.Unix(1e9, 0)
	for want, end := range map[string]time.Time{"not issued yet": {}, "expired at 2001-09": now, "valid until 2001-09": now.Add(time.Second)} {
		var out strings.Builder
		printCertificates(&out, []status.Certificate{{Frontend: ":443", Names: []string{"a"}, NotAfter: end}, {Frontend: ":8443"}}, ":443", now)
		if got := out.String(); !strings.HasPrefix(got, "  certificate for a: "+want) || strings.Count(got, "\n") != 1 {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestTheRowOfABalancerThatIsGoneHasNoOldFigures(t *testing.T) {
	c := exampleCluster(context.Background())
	has := func(row string) {
		t.Helper()
		var out strings.Builder
		if err := printCluster(&out, c); err != nil || !regexp.MustCompile(row).MatchString(out.String()) {
			t.Errorf("%v; no row %q:\n%s", err, row, &out)
		}
	}
	has(`\nlb3 .* unknown \(was active\) +- +- +- `)
	c.Nodes[2].Member, c.Nodes[2].Age = "left", time.Minute
	has(`\nlb3 .* stopped +- +- +- `)
	c.Nodes[0].Status.Groups[0].Peers = []status.Peer{{Node: "lb3", State: "backup", Priority: 100}}
	has(`\nlb3 .* backup \(by its adverts\) +- +- +- `)
}
