package diagnose

import (
	"fmt"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

func TestANormalStartIsOneEventAndHidesNoFailure(t *testing.T) {
	all := []status.Entry{{Time: noon, Node: "lb1", Kind: "state", From: "init", To: "backup", Reason: "started"}}
	want := []bool{false}
	add := func(step bool, second time.Duration, node, kind, subject, from, to, fact string) {
		all = append(all, status.Entry{
			Time: noon.Add(second * time.Second), Node: node, Kind: kind, Subject: subject, From: from, To: to,
			FirstRun: fact == "first run", Unchecked: fact == "unchecked",
		})
		want = append(want, step)
	}
	add(true, 1, "lb1", "process", "proxy", "", "serving", "first run")
	add(false, 1, "lb1", "process", "control", "", "serving", "")
	add(true, 1, "lb1", "member", "lb2", "", "alive", "")
	add(true, 1, "lb2", "member", "lb1", "", "alive", "")
	add(false, 1, "lb2", "member", "web9", "", "alive", "")
	add(true, 1, "lb1", "backend", "web1", "", "down", "unchecked")
	add(false, 1, "lb1", "backend", "web2", "", "down", "unchecked")
	add(true, 2, "lb1", "backend", "web1", "down", "up", "")
	add(false, 3, "lb1", "backend", "web1", "up", "down", "")
	add(false, 4, "lb1", "backend", "web1", "down", "up", "")
	add(false, 60, "lb1", "backend", "web2", "down", "up", "")
	for i, got := range StartSteps(all) {
		if got != want[i] {
			t.Errorf("%+v is a step of the start: %v, want %v", all[i], got, want[i])
		}
	}
	story, _ := WhyVIP(all, "", "")
	says(t, fmt.Sprint(story.Events), "started", "control", "!proxy")
}
