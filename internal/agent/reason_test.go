package agent

import (
	"fmt"
	"testing"
	"time"
)

func TestTheReasonIsThePresentOneAndChangesRarely(t *testing.T) {
	zero := time.Unix(1000, 0)
	r := reason{changeAt: zero.Add(startGrace)}
	var logged []string
	for d := time.Duration(0); d < 70*time.Second; d += eagerInterval {
		if r.observe(zero.Add(d), map[bool]string{true: "refused", false: "404"}[d < 6*time.Second]) {
			logged = append(logged, fmt.Sprintf("%v %s", d, r.text))
		}
	}
	if got, want := fmt.Sprint(logged), "[3s refused 6s 404 1m6s 404]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	r, changes := reason{}, 0
	for d := time.Duration(0); d < 5*time.Minute; d += eagerInterval {
		if r.observe(zero.Add(d), d.String()) {
			changes++
		}
	}
	if changes < 10 || changes > 15 {
		t.Errorf("a reason that always differs has changed %d times in five minutes", changes)
	}
}
