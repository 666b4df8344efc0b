package importer

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// manyPools has a frontend with a line for each of n backends. line has the backend's number as its argument.
func manyPools(n int, mode, first, line string) []draft.Source {
	var b strings.Builder
	fmt.Fprintf(&b, "defaults\n mode %s\nfrontend f\n bind :80\n default_backend b0\n%s\n", mode, first)
	for i := range n {
		fmt.Fprintf(&b, line+"\n", i)
	}
	for i := range n {
		fmt.Fprintf(&b, "backend b%d\n server s 10.0.%d.%d:80\n", i, i/250, i%250+1)
	}
	return []draft.Source{{Name: "haproxy.cfg", Data: []byte(b.String())}}
}

const (
	byHostLine = " acl a%[1]d hdr(host) h%[1]d.example\n use_backend b%[1]d if a%[1]d"
	byNameLine = " use_backend b%[1]d if { req.ssl_sni h%[1]d.example }"
)

func TestThousandsOfPoolsAreAllReached(t *testing.T) {
	const n = 3000
	for _, first := range []string{"", " http-request deny if { path /x } !{ src 10.0.0.0/8 }"} {
		r, err := Import(manyPools(n, "http", first, byHostLine), draft.Options{ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := config.Parse("x", []byte(r.TOML), noFile)
		if err != nil {
			t.Fatal(err)
		}
		pools := map[string]bool{}
		for _, rule := range cfg.Frontends[0].Rules {
			pools[rule.Pool] = true
		}
		if delete(pools, ""); len(pools) != n {
			t.Errorf("after %q rules lead to %d pools, want %d", first, len(pools), n)
		}
	}
}

func TestAFileBeyondALimitIsRefused(t *testing.T) {
	for want, sources := range map[string][]draft.Source{
		"1001 server names in one frontend, and Tandem has at most 1000": manyPools(1001, "tcp", "", byNameLine),
		"10001 pools, and Tandem has at most 10000":                      manyPools(10001, "http", "", "# %d"),
		"257 frontends or more":                                          manyPools(1, "http", " bind :1000-1150\n bind :2000-2150", "# %d"),
	} {
		if _, err := Import(sources, draft.Options{ReadFile: noFile}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// The time for each pool should not grow with their number: go test -bench Pools.
func BenchmarkPools(b *testing.B) {
	for _, n := range []int{900, 9000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			sources := manyPools(n, "http", "", byHostLine)
			for b.Loop() {
				if _, err := Import(sources, draft.Options{ReadFile: noFile}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestTheWorkForRefusalsGrowsNoFasterThanTheFile(t *testing.T) {
	allocated := func(n int) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		sources := manyPools(n, "http", "", " http-request deny if { path /a%d }")
		if _, err := Import(sources, draft.Options{ReadFile: noFile}); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if few, many := allocated(100), allocated(400); many > 8*few {
		t.Errorf("%d bytes for 100 lines, and %d for 400", few, many)
	}
}
