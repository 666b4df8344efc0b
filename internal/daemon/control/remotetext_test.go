package control

import (
	"testing"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Any member with the gossip key can claim to be a balancer, and its report is shown on the operator's terminal.
func TestTheReportOfAnotherBalancerIsPlainText(t *testing.T) {
	b, err := report{Status: status.Status{Node: "lb2", Version: "1\x1b[2J\u009b\x7f\r\ntrouble: C:\\new é"}}.pack(1 << 10)
	if err != nil {
		t.Fatal(err)
	}
	if r, err := unpack("lb2", b); err != nil || r.Status.Version != `1·[2J··· trouble: C:\new é` {
		t.Errorf("%q, %v", r.Status.Version, err)
	}
}
