package election

// Barred says that a host that is no balancer has the VIP by right, or with an empty By that this has ended (E18, bar).
// By names that host for people. When it ends, the VIP counts as free, even if that host still answers for it. An
// empty By while there is no bar says that such a host may have come unnoticed, so the wire is asked before the next claim.
type Barred struct{ By string }

func (Barred) event() {}

func (m *Machine) bar(by string) {
	a, was := m.ability, m.barredBy
	a.barredBy, m.mustProbe = by, by != "" || was == ""
	why := Reason{Why: WhyBarred, Detail: by}
	switch {
	case by == "" && was != "":
		m.vacancy.reason = Reason{Why: WhyUnbarred, Detail: was}
	case by == "":
	case m.state == Active, m.kept != 0 && m.state != Draining && m.pending != releasing:
		m.becomeDraining(why, Backup)
	case m.standsBy() && m.pending != noRequest:
		m.withdraw(why)
	}
	m.setAbility(a)
}
