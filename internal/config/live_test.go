package config_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/configtest"
)

// withBundle reads a text of the schema's tests as one that takes part in 'tandem apply'.
func withBundle(t *testing.T, text string) *config.Config {
	t.Helper()
	cfg, err := configtest.Load(text)
	if err != nil {
		t.Fatal(err)
	}
	b := &config.Bundle{Text: []byte(text), Files: map[string]config.File{}}
	for _, name := range cfg.Files {
		b.Files[name] = config.File{Data: configtest.Contents(name, 1)}
	}
	if cfg, err = b.Parse("tandem.toml"); err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestTheLivePartNeedsNoRestartAndLeavesOnlyTheOtherTables(t *testing.T) {
	fits := 0
	const seeds = 60
	for seed := range uint64(seeds) {
		text := "[cluster]\nbalancer_key_file = \"balancer.key\"\napply = true\n[[vip]]\naddress = \"192.168.42.42\"\n" +
			"[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\n"
		pair := configtest.DrawPair(rand.New(rand.NewPCG(seed, 0)), text, func(e configtest.Edit) bool { return e.Path[0] != "cluster" })
		next, running := withBundle(t, pair.A), withBundle(t, pair.B)
		part, err := next.LivePart(running.Bundle())
		if err != nil {
			t.Logf("seed %d: %v", seed, err)
			continue
		}
		fits++
		for _, c := range config.Diff(running, part) {
			if !c.Live {
				t.Errorf("seed %d: the reload would be refused: %v", seed, c)
			}
		}
		for _, c := range config.Diff(part, next) {
			if table, _, _ := strings.Cut(c.Key, "."); !slices.Contains([]string{"node", "vip", "bgp", "control", "proxy", "stats"}, table) {
				t.Errorf("seed %d: this is left for the restart: %v", seed, c)
			}
		}
	}
	if fits < seeds*9/10 {
		t.Errorf("only %d of %d pairs have a live part", fits, seeds)
	}
}
