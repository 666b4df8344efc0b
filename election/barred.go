package election

// Barred says that a host that is no balancer has the VIP by right, or with an empty By that this has ended (E18, bar).
// By names that host for people. Either way the wire is asked before the next claim.
type Barred struct{ By string }

func (Barred) event() {}

func (m *Machine) bar(by string) {
	a, was := m.ability, m.barredBy
	a.barredBy, m.mustProbe = by, true
	why := Reason{Why: WhyBarred, Detail: by}
	switch {
	case by == "" && was != "":
		m.backup.lost = Reason{Why: WhyUnbarred, Detail: was}
	case by == "":
	case m.state == Active, m.kept != 0 && m.state != Draining && m.pending != releasing:
		m.becomeDraining(why, Backup)
	case m.standsBy() && m.pending != noRequest:
		m.withdraw(why)
	}
	m.setAbility(a)
}
