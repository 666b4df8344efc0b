package security

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/acmetest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Each order fails. The third is planned for 5 minutes after the second, which is longer than the test waits.
func TestRenewRepeatsAFailedOrder(t *testing.T) {
	s := rig.NewSite(t)
	dir := s.Authority()
	tools, err := os.MkdirTemp("", "tandem-dns") // the program runs as another user
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(tools)
	program := filepath.Join(tools, "dns")
	rig.Write(t, program, "#!/bin/sh\nexit 1\n")
	for _, path := range []string{tools, program} {
		if err := os.Chmod(path, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	s.Configured("lb1", fmt.Sprintf(`
[control]
state_dir = %q
[acme]
directory = "https://%s:14000%s"
ca_file = %q
dns = [%q]
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":443"
pool = "web"
tls = { names = ["www.example.com"] }
[pool.web]
`, filepath.Join(dir, "lb1"), rig.AuthorityAddr, acmetest.DirectoryPath, filepath.Join(dir, "own.pem"), program))
	s.StartApp("web1")
	failed := func(n int) {
		t.Helper()
		s.Until(fmt.Sprintf("attempt %d has failed", n), func() (bool, string) {
			var st struct {
				Certificates []struct{ Ordered struct{ Failures int } }
			}
			err := s.GetJSON("lb1", "/v1/status", &st)
			return len(st.Certificates) == 1 && st.Certificates[0].Ordered.Failures == n, fmt.Sprint(st, err)
		})
	}
	failed(1)
	for _, attempt := range []int{2, 3} {
		if out, err := s.Tandem("lb1", "renew"); err != nil || !strings.Contains(out, "www.example.com") {
			t.Fatalf("%s, %v", out, err)
		}
		failed(attempt)
	}
}
