package kit

import (
	"testing"
	"time"
)

func TestAnAuditFindsFalseReadingsOfBothKinds(t *testing.T) {
	const outage = "Pool web did not serve 5 of 9 requests"
	for _, c := range []struct {
		served bool
		says   string
		wrong  int
	}{{true, "", 0}, {true, outage, 1}, {false, "", 1}, {false, outage, 0}} {
		var began time.Time
		a := Audit{readings: []reading{{began, c.says}, {began.Add(12 * time.Second), c.says}}}
		for i := range 100 {
			a.requests = append(a.requests, ended{began.Add(time.Duration(i) * 200 * time.Millisecond), c.served})
		}
		if v := a.Verdict(); len(v.Wrong) != c.wrong || v.Failing+v.Serving != 1 {
			t.Errorf("served %v, and the status says %q: got %+v, want one reading with %d wrong", c.served, c.says, v, c.wrong)
		}
	}
}
