package diagnose

import (
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestTheAdviceToRenewFollowsTheLifetimeAndTheDisk(t *testing.T) {
	issued := time.Unix(1e9, 0)
	s := &status.Status{At: issued.Add(100 * time.Hour), Certificates: []status.Certificate{{File: "a.pem", Names: []string{"a"}, NotBefore: issued, NotAfter: issued.Add(160 * time.Hour)}}}
	if got := fileFindings(s); got != nil {
		t.Errorf("after 100 of 160 hours: %+v", got)
	}
	s.At = issued.Add(110 * time.Hour)
	if got := fileFindings(s); len(got) != 1 || got[0].edit != "renew it" {
		t.Errorf("after 110 hours: %+v", got)
	}
	s.Config.File = &status.File{Renewed: []string{"a.pem"}}
	if got := fileFindings(s); len(got) != 2 || got[0].id != "certificate-not-applied" || got[1].edit != "" {
		t.Errorf("renewed on disk: %+v", got)
	}
}

func TestABrokenChainIsTrouble(t *testing.T) {
	now := time.Unix(1e9, 0)
	s := &status.Status{At: now, Certificates: []status.Certificate{{Names: []string{"a"}, NotBefore: now, NotAfter: now.Add(time.Hour), Flaw: "it is broken"}}}
	if got := fileFindings(s); len(got) != 1 || !got[0].bad {
		t.Errorf("%+v", got)
	}
}
