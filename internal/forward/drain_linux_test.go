package forward

import (
	"testing"

	"github.com/tandem-lb/tandem/election"
)

func TestConnectionsAreCutOnceAndOnlyWhenTheyAreLost(t *testing.T) {
	var (
		active   = drainFacts{state: election.Active, hasVIPs: true}
		drains   = drainFacts{state: election.Draining, hasVIPs: true, successor: true}
		isolated = drainFacts{state: election.Fault, hasVIPs: true}
		alone    = drainFacts{state: election.Backup}
		backup   = drainFacts{state: election.Backup, successor: true}
		carries  = drainFacts{state: election.Backup, successor: true, spreads: true, shares: true}
		broken   = drainFacts{state: election.Backup, successor: true, spreads: true, shares: true, broken: true}
		routed   = drainFacts{state: election.Backup, successor: true, spreads: true, shares: true, broken: true, routed: true}
		noTable  = drainFacts{state: election.Backup, successor: true, spreads: true}
		adopted  = drainFacts{state: election.Backup, hasVIPs: true, successor: true}
	)
	// Each step is one letter: A for CutAll, u for CutUnforwarded alone.
	for name, tc := range map[string]struct {
		steps []drainFacts
		want  string
	}{
		"a drain ends":                     {[]drainFacts{active, drains, drains, backup, backup}, ".u.A."},
		"the VIPs come back":               {[]drainFacts{active, drains, active, drains}, ".u.u"},
		"nobody has taken over yet":        {[]drainFacts{active, alone, backup}, "..A"},
		"an isolation passes":              {[]drainFacts{active, isolated, active}, "..."},
		"an isolated balancer is replaced": {[]drainFacts{active, isolated, adopted, drains}, "..u."},
		"a new keeper adopts them":         {[]drainFacts{backup, adopted, drains, backup}, "u..A"},
		"they are carried":                 {[]drainFacts{active, drains, carries, broken, noTable, carries}, ".u...."},
		"spread is turned off":             {[]drainFacts{carries, backup}, "uA"},
		"routers need no forwarding":       {[]drainFacts{active, routed, routed}, ".u."},
		"spread has no table":              {[]drainFacts{active, noTable, noTable}, ".A."},
		"forwarded packets do not arrive":  {[]drainFacts{active, broken, broken}, ".A."},
	} {
		var d drain
		got := ""
		for _, f := range tc.steps {
			switch c := d.advance(f); {
			case c.CutAll:
				got += "A"
			case c.CutUnforwarded:
				got += "u"
			default:
				got += "."
			}
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

// After a split, a balancer may release the VIPs just before it hears that its peer shares again.
func TestALateTableCancelsTheCut(t *testing.T) {
	d, f := drain{phase: draining}, drainFacts{state: election.Backup, successor: true, spreads: true}
	before := d.advance(f)
	f.shares = true
	if after := d.advance(f); !before.CutAll || before.Served || !after.Served {
		t.Errorf("%+v, and then %+v", before, after)
	}
}
