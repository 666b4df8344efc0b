package rig

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// StartPrometheus runs it with the shipped rules. The result says whether an expression has a value.
func (s *Site) StartPrometheus() (query func(expr string) (bool, string)) {
	program, err := exec.LookPath("prometheus")
	if err != nil {
		testenv.Missing(s.T, "Prometheus: %v", err)
	}
	rules, err := filepath.Abs("../../../../deploy/prometheus/tandem.rules.yml")
	s.Must(err)
	testenv.Watch(s.T, filepath.Dir(rules))
	dir := s.T.TempDir()
	s.Must(os.WriteFile(filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, `global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: [%q]
scrape_configs: [{job_name: tandem, static_configs: [{targets: ["192.168.42.11:1936", "192.168.42.12:1936"]}]}]
`, rules), 0o600))
	args := []string{"--config.file=prometheus.yml", "--storage.tsdb.path=data"}
	_, err = s.Hosts["web3"].Start(lab.Command{Path: program, Args: args, Dir: dir})
	s.Must(err)

	return func(expr string) (bool, string) {
		out := s.GetWithin(testenv.Patience, "http://192.168.42.23:9090/api/v1/query?query="+url.QueryEscape(expr))
		return strings.Contains(out, `"metric":`), out
	}
}
