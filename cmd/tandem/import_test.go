package main

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

func TestAnImportThatServesLessFailsUntilItIsAccepted(t *testing.T) {
	report := []report.Item{{File: "haproxy.cfg", Line: 4, Unserved: true}, {File: "haproxy.cfg", Line: 9, LetsIn: true}}
	err := checkAccepted(report, []string{"haproxy.cfg:9"})
	if err == nil || !strings.Contains(err.Error(), "does not serve what haproxy.cfg:4 served") || strings.Contains(err.Error(), "lets in") {
		t.Errorf("with one line accepted: %v", err)
	}
	if err := checkAccepted(report, []string{"haproxy.cfg:4", "haproxy.cfg:9"}); err != nil {
		t.Errorf("with both accepted: %v", err)
	}
}
