package metrics

import (
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

// groupStates are the states of a VIP group.
var groupStates = []string{"init", "backup", "active", "draining", "fault", unknown}

// vipFamilies are metrics of this node's VIP groups.
var vipFamilies = []family{
	{
		"tandem_vip_state", gauge, "1 for the state that this node is in; unknown when its keeper has been silent for 3 s.", labels("group", "state"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				oneOf(groupStates, stateOf(s, g), add, g.Name)
			}
		},
	},
	{
		"tandem_vip_state_since_seconds", gauge, "When this node entered that state, as Unix time.", labels("group"),
		eachGroup(func(g status.Group) float64 { return unix(g.Since) }),
	},
	{
		"tandem_vip_partner_active", gauge, "1 while a VRRP partner has the VIPs.", labels("group"),
		eachGroup(func(g status.Group) float64 { return truth(g.Master() != nil) }),
	},
	{
		"tandem_vip_transitions_total", counter, "Changes of state since the keeper started, by the state entered and why.", labels("group", "state", "reason"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				for state, reasons := range transitionReasons {
					eachKey(withZeros(g.Transitions[state.String()], reasons), add, g.Name, state.String())
				}
			}
		},
	},
	{
		"tandem_vip_addresses", gauge, "VIPs of the group.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(len(g.VIPs)) }),
	},
	{
		"tandem_vip_held", gauge, "VIPs of the group that are on this node's interface now; a draining node keeps them, but does not answer ARP for them.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(len(g.Holding)) }),
	},
	{
		"tandem_vip_lease_seconds", gauge, "How long the kernel keeps the VIPs unless they are renewed; 0 when none is held.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				add(max(0, leaseLeft(s.At, g.LeaseUntil).Seconds()), g.Name)
			}
		},
	},
	{
		"tandem_vip_muted", gauge, "1 where the keeper answers ARP or NDP and the kernel is silent, so that a dead keeper owns nothing.", labels("group", "family"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				for _, f := range []struct{ name, mode string }{{"ipv4", g.Answers.IPv4}, {"ipv6", g.Answers.IPv6}} {
					if f.mode != "none" && f.mode != "" {
						add(truth(f.mode == "keeper"), g.Name, f.name)
					}
				}
			}
		},
	},
	{
		"tandem_vip_answers_total", counter, "ARP and NDP answers that the keeper gave for the VIPs.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Answers.Given) }),
	},
	{
		"tandem_vip_answers_withheld_total", counter, "ARP and NDP answers that the keeper withheld: they were too late, or it might have lost the VIPs.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Answers.Refused) }),
	},
	{
		"tandem_vip_epoch", gauge, "Epoch of the group: it grows with each claim, on whichever node.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Epoch) }),
	},
	{
		"tandem_vip_priority", gauge, "Priority of this node, 1 to 254.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Priority) }),
	},
	{
		"tandem_vip_fitness", gauge, "Fitness of this node, 0 to 255: how well it would serve.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Fitness) }),
	},
	{
		"tandem_vip_fenced", gauge, "1 while this node is fenced and sends nothing about the VIPs: it was paused, or receives from no other host.", labels("group"),
		eachGroup(func(g status.Group) float64 { return truth(g.Fenced) }),
	},
	{
		"tandem_vip_blocked", gauge, "1 while this node could not hold the VIPs: it lacks a right or the interface, for example.", labels("group"),
		eachGroup(func(g status.Group) float64 { return truth(g.Blocked != "") }),
	},
	{
		"tandem_vip_path_degraded", gauge, "1 while the active answers, but its adverts do not come.", labels("group"),
		eachGroup(func(g status.Group) float64 { return truth(g.Degraded != "") }),
	},
	{
		"tandem_vip_ready", gauge, "1 while nothing speaks against this node serving the group's clients.", labels("group"),
		eachGroup(func(g status.Group) float64 { return truth(g.Unfit() == "") }),
	},
	{
		"tandem_vip_spare_balancers", gauge, "On the active node: how many balancers would take over if its host failed.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if stateOf(s, g) == string(status.GroupActive) {
					add(float64(len(diagnose.Spares(diagnose.Alone(s), g.Name, s.Node))), g.Name)
				}
			}
		},
	},
	{
		"tandem_vip_lossless", gauge, "Result of the last self-test with a peer: 1 if the VIPs can move there without a loss. A peer that is gone or cannot serve has no value.", labels("group", "peer"),
		func(s *status.Status, add func(float64, ...string)) {
			c := diagnose.Alone(s)
			for _, g := range s.Groups {
				for _, t := range diagnose.Handovers(c, c.Nodes[0], g) {
					add(truth(t.Lossless), g.Name, t.Peer)
				}
			}
		},
	},
	{
		"tandem_vip_announced", gauge, "With [bgp]: 1 while this node announces the VIPs to routers.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if g.Routes != nil {
					add(truth(g.Routes.Why == ""), g.Name)
				}
			}
		},
	},
	{
		"tandem_vip_spread", gauge, "With spread = true: 1 while new connections are shared by the balancers.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if g.Spread != nil {
					add(truth(g.Spread.On), g.Name)
				}
			}
		},
	},
	{
		"tandem_vip_spread_share", gauge, "With spread = true: the part of all clients whose new connections this node gets, 0 to 1.", labels("group"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				if g.Spread != nil && len(g.Spread.Carriers) > 0 {
					add(float64(g.Spread.Carriers[0].Percent)/100, g.Name)
				}
			}
		},
	},
	{
		"tandem_vip_backends_without", gauge, "Backends of forwarded pools (mode = \"forward\") that do not have a VIP, and drop the packets.", labels("group"),
		eachGroup(func(g status.Group) float64 {
			n := 0
			for _, f := range g.Forwards {
				n += len(f.NoVIP)
			}
			return float64(n)
		}),
	},
	{
		"tandem_vip_connections_left", gauge, "While draining: connections that have not ended yet.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Left) }),
	},
	{
		"tandem_vip_clients", gauge, "Connections whose clients are prompted to reconnect after a crash: this node's that its peers know, those that did not fit, and the peers'.", labels("group", "known"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				add(float64(g.Tickle.Told), g.Name, "by_peers")
				add(float64(g.Tickle.LeftOut), g.Name, "left_out")
				add(float64(g.Tickle.Known), g.Name, "here")
			}
		},
	},
	{
		"tandem_vip_clients_told_total", counter, "Clients of failed nodes that were prompted to reconnect, or could not be.", labels("group", "result"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				add(float64(g.Tickle.Sent), g.Name, "sent")
				add(float64(g.Tickle.Unsent), g.Name, "unsent")
			}
		},
	},
	{
		"tandem_vip_client_messages_lost_total", counter, "Messages about clients that a slow state channel lost; the whole list is then sent again.", labels("group"),
		eachGroup(func(g status.Group) float64 { return float64(g.Tickle.Lost) }),
	},
}

func eachGroup(value func(status.Group) float64) func(*status.Status, func(float64, ...string)) {
	return func(s *status.Status, add func(float64, ...string)) {
		for _, g := range s.Groups {
			add(value(g), g.Name)
		}
	}
}

// stateOf returns the group's state, as long as the keeper continues to report it.
func stateOf(s *status.Status, g status.Group) string {
	if s.KeeperAge > StaleAfter || !slices.Contains(groupStates, string(g.State)) {
		return unknown
	}
	return string(g.State)
}

func leaseLeft(now, until time.Time) time.Duration {
	if until.IsZero() {
		return 0
	}
	return until.Sub(now)
}

// electionFamilies are metrics of the messages between the balancers.
var electionFamilies = []family{
	{
		"tandem_adverts_authenticated", gauge, "1 when adverts carry the balancer key.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(truth(s.Authenticated)) },
	},
	{
		"tandem_advert_interval_seconds", gauge, "The configured interval of adverts.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(s.AdvertInterval.Seconds()) },
	},
	{
		"tandem_advert_lateness_seconds", gauge, "The longest delay of an advert in the last 5 to 10 s, which shows how busy this machine is.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(s.Adverts.WorstLate.Seconds()) },
	},
	{
		"tandem_adverts_sent_total", counter, "Adverts sent.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(float64(s.Adverts.Sent)) },
	},
	{
		"tandem_adverts_heard_total", counter, "Authentic adverts and answers heard.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(float64(s.Adverts.Heard)) },
	},
	{
		"tandem_adverts_refused_total", counter, "Datagrams on the adverts' port that were refused.", labels("reason"),
		func(s *status.Status, add func(float64, ...string)) {
			eachKey(withZeros(s.Adverts.Refused, advertRefusals), add)
		},
	},
	{
		"tandem_sessions", gauge, "Keepers with which this one has agreed on a session, within which adverts are trusted.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(float64(s.Sessions)) },
	},
	{
		"tandem_state_channels", gauge, "Open state channels to other keepers.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(float64(s.Channels)) },
	},
	{
		"tandem_maintenance", gauge, "1 while this node is in maintenance, and no candidate for any VIP.", nil,
		func(s *status.Status, add func(float64, ...string)) { add(truth(!s.Maint.IsZero())) },
	},
	{
		"tandem_peer_heard_age_seconds", gauge, "Time since a peer's last advert.", labels("group", "peer"),
		eachPeer(func(s *status.Status, p status.Peer) float64 { return (p.HeardAgo + s.KeeperAge).Seconds() }),
	},
	{
		"tandem_peer_state", gauge, "1 for the state that a peer says it is in; unknown when it has been silent for 3 s, or this node's keeper has.", labels("group", "peer", "state"),
		func(s *status.Status, add func(float64, ...string)) {
			for _, g := range s.Groups {
				for _, p := range g.Peers {
					state := string(p.State)
					if p.HeardAgo+s.KeeperAge > max(StaleAfter, 5*s.AdvertInterval) || !slices.Contains(groupStates, state) {
						state = unknown
					}
					oneOf(groupStates, state, add, g.Name, p.Node)
				}
			}
		},
	},
	{
		"tandem_peer_fitness", gauge, "Fitness that a peer last reported, 0 to 255.", labels("group", "peer"),
		eachPeer(func(_ *status.Status, p status.Peer) float64 { return float64(p.Fitness) }),
	},
	{
		"tandem_peer_epoch", gauge, "Epoch that a peer last reported.", labels("group", "peer"),
		eachPeer(func(_ *status.Status, p status.Peer) float64 { return float64(p.Epoch) }),
	},
}

func eachPeer(value func(*status.Status, status.Peer) float64) func(*status.Status, func(float64, ...string)) {
	return func(s *status.Status, add func(float64, ...string)) {
		for _, g := range s.Groups {
			for _, p := range g.Peers {
				add(value(s, p), g.Name, p.Node)
			}
		}
	}
}
