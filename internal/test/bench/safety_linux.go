package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
)

// safetyStack is Tandem with policy = "safety". The agent of the last app is the witness.
func safetyStack() *stack {
	st, witness := tandem(0), apps[len(apps)-1]
	st.name = "tandem-safety"
	dir := filepath.Join(os.Getenv(workVar), st.name)
	files := sync.OnceValue(func() error { return writeSafetyFiles(dir, witness) })
	st.balancer = func(int) ([]unit, error) {
		return []unit{{path: tandemPath(), args: []string{"lb", "--config", filepath.Join(dir, "tandem.toml")}}}, files()
	}
	plain := st.app
	st.app = func(p hostAddr) unit {
		u := plain(p)
		if p == witness {
			u.args = slices.Insert(u.args, 1, "--config", filepath.Join(dir, "agent.toml"))
		}
		return u
	}
	return st
}

// writeSafetyFiles writes the keys, and the configurations of the balancers and of the witness's agent.
func writeSafetyFiles(dir string, witness hostAddr) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, args := range [][]string{{"keygen", "balancer.key"}, {"keygen", "--witness", witness.name}} {
		keygen := exec.Command(tandemPath(), args...)
		keygen.Dir = dir
		if out, err := keygen.CombinedOutput(); err != nil {
			return fmt.Errorf("tandem %v: %w: %s", args, err, out)
		}
	}
	voter := func(p hostAddr) string { return p.name + "=" + p.addr.Addr().String() }
	balancer := fmt.Sprintf(`[cluster]
join = [%q, %q]
policy = "safety"
voters = [%q, %q, %q]
balancer_key_file = "balancer.key"
[[vip]]
address = %q
[[frontend]]
listen = ":%d"
pool = "web"
[pool.web]
`, balancers[0].addr.Addr(), balancers[1].addr.Addr(), voter(balancers[0]), voter(balancers[1]), voter(witness), vip, sitePort)
	if err := os.WriteFile(filepath.Join(dir, "tandem.toml"), []byte(balancer), 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "agent.toml"), []byte("[witness]\nkey_file = \"witness.key\"\n"), 0o600)
}
