package election

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/mutate"
)

var runMutants = flag.Bool("mutants", false, "let TestMutants run this package's tests against each mutant; some minutes")

// mutant breaks one rule: in a file, it replaces one piece of source by another.
type mutant struct{ rule, file, old, new string }

// mutants breaks every rule at least once. If no test catches a mutant, nothing proves its rule.
var mutants = []mutant{
	{"E1: only the active advertises", "machine.go", "if m.state != Init && m.due(m.adverts.due) {", "if m.state == Active && m.due(m.adverts.due) {"},
	{"E1: priority 0 says nothing", "peers.go", "return p.Group.Priority > 0 && p.Group.State == Active }", "return p.Group.State == Active }"},
	{"E1: one group speaks for all", "codec.go", "if g.Name == group {", "if true {"},
	{"E3: an active that cannot serve stays", "active.go", "!m.fit() || servesBetter", "servesBetter"},
	{"E15: a last resort waits for the hold-down", "active.go", "m.outrankedBy(p) && !p.unreachable", "false"},
	{"E15: there is no grace period", "active.go", "if m.graceEnd().IsZero() {", "if true {"},
	{"E15: a grace period is given only once", "active.go", "m.active.grace.recovered(m.now)", ""},
	{"E15: a service may crash again and again", "grace.go", "t.faults++", ""},
	{"E15: a crash is remembered for ever", "grace.go", "t.faults = 0", ""},
	{"E15: a fault of all nodes counts as a crash", "grace.go", " && !t.shared", ""},
	{"E15: an unfit active has a grace period", "grace.go", " && m.fit()", ""},
	{"E15: a last resort is as quick as any backup", "peers.go", "if m.outrankedBy(p) {", "if false {"},
	{"E15: a former last resort waits as one", "machine.go", "if wasLastResort && p.holds()", "if false && wasLastResort && p.holds()"},
	{"E15: a last resort is handed the VIP", "handover_outgoing.go", "case !plan.mandatory && m.isLessFit", "case false && m.isLessFit"},
	{"E3: a stop does not wait for the former active", "handover_outgoing.go", " || plan.mandatory && m.predecessorWillStandBy()", ""},
	{"E15: priority outweighs a last resort", "rank.go", "return cmp.Or(cmp.Compare(a.grade, b.grade), ", "return cmp.Or("},
	{"E3: connections that may live on are cut", "active.go", "case !m.serving && !m.connectionsAlive:", "case true:"},
	{"E3: a dead proxy's connections are waited for", "active.go", "case !m.serving && !m.connectionsAlive:", "case false:"},
	{"E10: unknown fitness counts as full", "machine.go", "if !a.serving || a.unknown {", "if !a.serving {"},
	{"E10: a node of unknown fitness claims before a fit one", "claim.go", "until = later(until, p.detector.deadAt)", ""},
	{"E10: it claims before its result may have come", "claim.go", "until := m.unknownBy\n", "until := m.timer.notBefore\n"},
	{"E10: a lone node waits for ever", "machine.go", "m.unknownBy = m.now.Add(UnknownFor)", "m.unknownBy = m.now.Add(time.Hour)"},
	{"E10: fitness moves nothing", "active.go", "		return WhyFitter\n", "		return 0\n"},
	{"E3: a proxy that does not serve is no matter", "machine.go", "return a.serving && ", "return "},
	{"E3: somebody unfit claims", "claim.go", "return m.fit() && !m.seg", "return !m.seg"},
	{"E4: a claim after three intervals", "config.go", "missedAdverts = 4", "missedAdverts = 3"},
	{"E11: an adopted VIP stays for ever", "backup.go", "\tm.keptFor = WhyAdopted\n", ""},
	{"E18: a barred node claims", "machine.go", " && a.barredBy == \"\"", ""},
	{"E12: an abandoned claim releases a kept VIP", "fence.go", "if claiming && m.keptFor == 0 {", "if claiming {"},
	{"E4: no skew", "config.go", "time.Duration(rank) * max(", "0 * time.Duration(rank) * max("},
	{"E4: nobody is asked", "query.go", "\tm.sendRound(to, via)\n", "\t_, m.queries.askedAt = to, m.now\n"},
	{"E4: any nonce will do", "query.go", "q.nonce == nonce", "nonce != 0"},
	{"E4: a late answer counts for nothing", "query.go", "> MaxAnswerAge", "> time.Second"},
	{"E4: an answer of an earlier life counts", "query.go", "outdated || ofEarlierBoot", "outdated || false && ofEarlierBoot"},
	{"E4: an answer from before what is known counts", "query.go", "outdated || ofEarlierBoot", "false && outdated || ofEarlierBoot"},
	{"E4: what was overtaken counts", "machine.go", "h.Boot == p.Boot && h.Seq < p.Seq", "false"},
	{"E4: one path serves and is not asked in time", "query.go", "\t\t\tevery = w.holder.Interval\n", ""},
	{"E4: an active degraded unnoticed", "detector.go", "d.path = via", ""},
	{"E5: a claim without a proof", "claim.go", "case !m.segment.hasNeighbour || w.queryFrom.IsZero():", "case true:"},
	{"E5: an old proof will do", "claim.go", "!m.segment.receivedAt.Before(m.segment.firstSolicit)", "!m.segment.receivedAt.IsZero()"},
	{"E5: a late proof covers the silence before it", "claim.go", "later(m.afterDrainer(w), m.timer.relistenEnd)", "m.afterDrainer(w)"},
	{"E5: a bare pair needs one, too", "claim.go", "case !m.segment.hasNeighbour || w.queryFrom.IsZero():", "case w.queryFrom.IsZero():"},
	{"E4: a claim given up proves that the active is gone", "backup.go", "m.timer.rivalWithdrew(", "m.timer.holderYielded("},
	{"E4: after a claim that ends in silence nobody asks the active", "query.go", "if !w.holder.active() || m", "if m"},
	{"E4: of two actives one is asked", "query.go", " || m.peers.othersHold(w.holder) {", " {"},
	{"E4: who knows of no active asks nobody", "query.go", "\t\tm.sendRound(nil, AllPaths)\n", ""},
	{"E6: nobody complains", "reachability.go", "if m.complains(p) {", "if false {"},
	{"E6: nobody is asked on the segment", "reachability.go", "\tm.sendQuery(p, q)\n", ""},
	{"E6: a node without a proof that it hears complains", "reachability.go", " && !m.segment.receivedAt.Before(p.wire.firstSolicit)", ""},
	{"E6: a node that hears no more complains", "reachability.go", "othersAnswer && m.segment.hearing.beats(p.Group.Hearing)", "othersAnswer"},
	{"E6: an answer on the segment counts for nothing", "query.go", "\t\t\tm.answeredOnSegment(p)\n", ""},
	{"E6: any answer is one on the segment", "query.go", "if ev.Path == PathWire {", "if true {"},
	{"E6: what was not asked in time counts", "reachability.go", "if m.overslept || m.now.Sub(watch.asked) > period/queryGapDivisor {", "if false {"},
	{"E6: the gateway is one of many", "reachability.go", "if h.Gateway != other.Gateway {", "if false {"},
	{"E6: the number of stations counts", "reachability.go", "h.Stations > 0 && other.Stations == 0", "int(h.Stations) > 2*int(other.Stations)"},
	{"E6: the active believes at once", "reachability.go", "case m.now.Sub(record.since) < period/queriesPerPeriod:", "case false:"},
	{"E6: it does not look around", "reachability.go", "\t\tm.do(Solicit{})\n", ""},
	{"E6: it believes whatever it hears itself", "reachability.go", " || !ev.Hearing.beats(m.segment.hearing)", ""},
	{"E6: it believes who could not take over", "reachability.go", "!p.candidate() || ", ""},
	{"E6: a complaint counts twice", "reachability.go", "case ev.Seq <= record.seq:", "case false:"},
	{"E6: a complaint of an earlier life counts", "reachability.go", "p.Boot != ev.Boot || m.now", "m.now"},
	{"E6: complaints far apart are one", "reachability.go", "m.now.Sub(record.last) <= period/complaintGapDivisor", "true"},
	{"E6: who complains unheard is not asked", "reachability.go", "\t\tm.askWhoComplains()\n", ""},
	{"E6: the next one may be where the last one was", "rank.go", ", m.vacancy.unreachable && p.Group.Hearing.beats(m.segment.hearing)", ""},
	{"E6: who yields as useless does not say so", "adverts.go", "g.Wire = WireSilent", ""},
	{"E7: the segment's answers measure the keeper's", "query.go", "} else {\n\t\t\tp.detector.answered", "}\n{\np.detector.answered"},
	{"E7: a fast signal claims by itself", "detector.go", "max(minRound, 2*d.rtt, d.lateness)", "0"},
	{"E7: a signal of an earlier life counts", "query.go", "p.Boot == ev.Boot && p.holds()", "p.holds()"},
	{"E7: a signal shortens an unmeasured wait", "detector.go", "if d.rtt == 0 {", "if false {"},
	{"E7: a yield is not repeated", "release.go", "m.adverts.yielding = true\n\t\tm.adverts.repeats = yieldRepeats", "m.adverts.yielding = false"},
	{"E8: an epoch is claimed twice", "backup.go", "min(m.epoch+1, maxEpoch)", "min(m.epoch, maxEpoch)"},
	{"E8: the lower stays", "splitbrain.go", "p.claimRank().compare(m.claimRank()) > 0 {", "p.claimRank().compare(m.claimRank()) < 0 {"},
	{"E8: the loser is not mute", "state.go", "m.endOutgoing(false)\n\tm.fence()\n", "m.endOutgoing(false)\n"},
	{"E8: the loser cuts its connections", "splitbrain.go", "if !m.canDrainTo(p.Node) ||", "if true ||"},
	{"E8: the loser speaks on while it drains", "splitbrain.go", "\tm.fence()\n\tm.keptFor", "\tm.keptFor"},
	{"E8: the winner announces before it forwards", "splitbrain.go", "if !firstContact || m.cannotForward(p) != \"\" {", "if firstContact || !firstContact {"},
	{"E8: the winner does not forward", "active.go", "		m.advertOfDraining(p, was)\n", ""},
	{"E8: the winner does not announce when it forwards", "splitbrain.go", "		m.forgetTable()\n	}\n	m.announce()\n", "		m.forgetTable()\n	}\n"},
	{"E8: the winner stays mute", "state.go", "\tm.unfence()\n\tm.do(Announce{})", "\tm.do(Announce{})"},
	{"E8: the winner does not announce when the loser has let go", "active.go", "!p.mayHaveHeld {\n\t\tm.announce()", "!p.mayHaveHeld {"},
	{"E8: an active asks nobody who else is", "query.go", "case m.state == Active && m.active.pauseCheckBy.IsZero(), m.state", "case m.state"},
	{"E11: who starts asks nobody", "query.go", ", m.state == Backup && !m.coldStart.over:", ":"},
	{"E11: who is known and not heard is not waited for", "backup.go", "m.coldStart.known, m.notHeard", "m.coldStart.known[:0], m.notHeard"},
	{"E9: the address comes first", "rank.go", "a.compareMerit(b),\n\t\ta.addr.Unmap().Compare(b.addr.Unmap()),", "a.addr.Unmap().Compare(b.addr.Unmap()),\n\t\ta.compareMerit(b),"},
	{"E9: a node ranks itself by another address than its peers do", "simnode_test.go", "cfg.Addr = n.addr", "cfg.Addr = netip.AddrFrom4([4]byte{192, 168, byte(i), byte(n.id)})"},
	{"E9: a better one takes over at once", "active.go", "return m.active.betterSince.Add(m.cfg.HoldDown)", "return m.active.betterSince"},
	{"E9: an address is worth a move", "active.go", "preempts && p.rank().compareMerit(m.rank()) > 0", "preempts && p.rank().compare(m.rank()) > 0"},
	{"E9: one voluntary move follows the other", "reachability.go", "if !m.voluntary || m.state != Active {", "if true {"},
	{"E9: preemption brings the VIP back out of reach", "active.go", "case p == nil || p.unreachable:", "case p == nil:"},
	{"E16: preempt does not wait", "active.go", ` && m.unsuited[p.Node] == ""`, ""},
	{"E16: a handover is not refused", "handover_outgoing.go", "case m.refusesUnsuited(plan, p):", "case false:"},
	{"E16: a node that must go is held back", "unsuited.go", "!plan.mandatory && (plan.why == WhyHandover || plan.why == WhyPreempted)", "true"},
	{"E10: each backend reorders the nodes", "rank.go", "return uint8((int(fitness) + 63) / 64)", "return fitness"},
	{"E10: fitness is yes or no", "rank.go", "return uint8((int(fitness) + 63) / 64)", "return min(fitness, 1)"},
	{"E11: a stranger's answer is no matter", "backup.go", "case ev.Owner != \"\":", "case false:"},
	{"E11: the wire is not asked", "backup.go", "if m.mustProbe {", "if false {"},
	{"handover: the giver is not mute", "handover_outgoing.go", "	m.fence()\n	m.become(Draining,", "	m.become(Draining,"},
	{"handover: the taker claims without being told", "handover_incoming.go", "\tin.phase = inReady\n\tin.deadline = m.now.Add(answer.For)\n", "\tin.phase = inClaiming\n\tm.beginClaim()\n"},
	{"handover: a promise never ends", "handover_incoming.go", " && m.now.Before(m.incoming.deadline)", ""},
	{"handover: the taker keeps a promise too long", "handover_incoming.go", "if m.incoming.phase == inReady && m.due(m.incoming.deadline) {", "if false {"},
	{"handover: the giver never resumes", "claim.go", "!m.mustNotReclaim()", "m.outgoing.phase != outTransferring"},
	{"handover: the giver resumes at once", "handover_outgoing.go", "m.timer.handedOver(m.now, ev.Message.For)", "m.timer.holderYielded(m.now)"},
	{"handover: two givers wait for each other", "claim.go", " && !(bothDraining && m.claimRank().compare(p.claimRank()) > 0)", " && (bothDraining || true)"},
	{"handover: both of two givers resume", "claim.go", "bothDraining && m.claimRank().compare(p.claimRank()) > 0", "bothDraining"},
	{"E4: the giver resumes without a question", "claim.go", " + 2*shortest))\n", " + 2*shortest))\nt.yieldedAt = now\n"},
	{"handover: what was told too late is not tried again", "handover_outgoing.go", "plan.failed >= handoverTries ||", "true ||"},
	{"handover: it is tried for ever", "handover_outgoing.go", "plan.failed >= handoverTries ||", ""},
	{"E13, handover: a busy pair has no more time", "handover_outgoing.go", "return max(minReadyTimeout(m.cfg.AdvertInterval), deadInterval(m.cfg.AdvertInterval, late))", "return minReadyTimeout(m.cfg.AdvertInterval)"},
	{"handover: a table outlives the drain", "handover_incoming.go", "&& !outdated", "&& !outdated && false"},
	{"handover: a table outlives the drained node", "handover_incoming.go", " && p.aliveAt(m.now.Add(-drainerSilence))", ""},
	{"handover: a table outlives the VIP", "machine.go", "\t\tm.abortIncoming(m.cfg.Node + \" releases the VIP\")\n", ""},
	{"handover: a late advert of the giver stops the claim", "backup.go", "p.active() && !m.isPredecessor(p)", "p.active()"},
	{"handover: a drained node takes the VIP for its own", "adverts.go", "g.Standby = m.advertisesStandby()", ""},
	{"handover: a drain is lost with a claim", "backup.go", "	case m.state == Draining:\n		m.drainAgain()\n", ""},
	{"handover: the drain has no end", "handover_outgoing.go", "	default:\n		m.endDrain()\n", ""},
	{"E8: a drain that nobody ordered cuts", "handover_outgoing.go", "case m.drainIsOpen() && out.left", "case false && out.left"},
	{"E8: a node that has recovered cuts", "handover_outgoing.go", "forAFault && m.isAsFitAs(out.node)", "forAFault && false"},
	{"E8: a node with a fault drains for ever", "handover_outgoing.go", "forAFault && m.isAsFitAs(out.node)", "forAFault"},
	{"E8: a shutdown leaves the drain open", "handover_outgoing.go", "m.outgoing.limited = true", ""},
	{"E12: a stall of the switch gives the VIP to a node that drains", "claim.go", "m.timer.isolationEnded(m.now)", "m.timer.startedListening(m.now)"},
	{"E12: a stall of the switch moves the VIP", "claim.go", "p := m.peers.find(m.lastActive)", "p := m.peers.find(m.cfg.Node)"},
	{"handover: the VIP goes back to a node that ends", "adverts.go", "if m.handsOverForShutdown() {", "if false {"},
	{"handover: a node that ends takes the VIP over", "handover_incoming.go", "\tcase m.shuttingDown:\n\t\treturn MsgRefuse,", "\tcase false:\n\t\treturn MsgRefuse,"},
	{"handover: a third node overtakes one that drains", "claim.go", "later(m.afterDrainer(w),", "later(w.until,"},
	{"handover: a third node waits for ever for one that drains", "claim.go", "w.until.Add(jitterLimit(w.interval))", "time.Time{}"},
	{"handover: a third active ends the drain", "handover_outgoing.go", "m.drainTo(p)", "m.endDrain()"},
	{"handover: a third node is taken in", "handover_outgoing.go", "\tcase drainer != \"\" && to != drainer:\n", "	case false:\n"},
	{"handover: who cannot forward promises to", "handover_incoming.go", "	case m.forwarding.unable != \"\":\n		return MsgUnable, m.forwarding.unable\n", ""},
	{"E12: a taken address is kept", "backup.go", "case !keepsVIP ||", "case true, !keepsVIP ||"},
	{"E12: an isolated node claims", "claim.go", "m.fit() && !m.segment.isolated", "m.fit()"},
	{"E12: who got rid of the VIP while isolated stays in Fault", "fence.go", "isolates() || m.fault.retryAt.IsZero()", "isolates()"},
	{"E12: it claims before it has listened", "fence.go", "m.timer.isolationEnded(m.now)", ""},
	{"E12: a node that is isolated while it drains is a backup", "release.go", "if m.segment.isolated && m.state == Backup {", "if false {"},
	{"E12: an isolated backup is a candidate", "adverts.go", "if m.segment.isolated {", "if false {"},
	{"E5: a station that was not asked makes a node deaf", "claim.go", "m.timer.neighbourAppeared(m.now)", ""},
	{"E19: a restart counts as lateness", "detector.go", "d.host.late = recentMax{}", ""},
	{"E19: a new host without power is waited for", "detector.go", "t.newFor = 0", ""},
	{"E19: a host without power is waited for", "query.go", "w.holder.detector.hostAsked(m.now, m.toleranceOf(w.holder))", ""},
	{"E19: a kernel's answer buys no time", "detector.go", "d.deadAt = d.host.deadAt", ""},
	{"E19: a kernel is never late", "detector.go", "d.host.late.add(at.now, took)", ""},
	{"E13: gaps are not measured", "detector.go", "d.gaps.add(at.now, gap)", ""},
	{"E13: the own lateness counts for nothing", "machine.go", "\t\tm.late.add(m.now, late)\n", ""},
	{"E13: a backup believes its own sleep", "claim.go", "case m.overslept && ", "case false && "},
	{"E13: a backup that always sleeps waits for ever", "claim.go", " && m.timer.excusesSleep(m.now)", ""},
	{"E20: needless moves go on and on", "damping.go", "d.needless++", ""},
	{"E20: one pause slows failover down", "damping.go", "dampingClaims = 2", "dampingClaims = 1"},
	{"E20: a needless move is remembered for ever", "damping.go", "case now.Sub(d.troubleAt) >= dampingMemory:", "case false:"},
	{"E20: stalls that recur are forgotten", "damping.go", "d.returns = true", ""},
	{"E20: one burst is remembered for long", "damping.go", "case now.Sub(d.needlessAt) >= burstGap:", "default:"},
	{"E20: one long stall is remembered for long", "damping.go", "min(length, earlier.length())", "length"},
	{"E20: a stall repeats itself", "damping.go", "now.Sub(earlier.to) >= burstGap", "true"},
	{"E20: a replaced active overlooks a short stall", "damping.go", "d.stalled(now, d.shortSilence.length())", ""},
	{"E20: damping ends while the stalls go on", "damping.go", "if d.damps(now) {", "if false {"},
	{"E20: an outage counts as a stall", "damping.go", "if length > maxDampedWait(d.interval) {", "if false {"},
	{"E20: a handover counts as needless", "damping.go", "if c.planned ||", "if"},
	{"E20: one stall explains two claims", "damping.go", "!s.from.Before(d.needlessAt)", "true"},
	{"E20: two stalls that overlap count as one", "damping.go", "d.ousted || ", ""},
	{"E5: a client that asks for the VIP proves nothing", "claim.go", "case w.holder == nil && !m.segment.receivedAt", "case false && !m.segment.receivedAt"},
	{"E5: an old frame proves that nobody is active", "claim.go", "!m.segment.receivedAt.Before(w.until.Add(-baseDeadInterval(w.interval)-w.interval)):", "!m.segment.receivedAt.IsZero():"},
	{"E12: a node without an address claims", "fence.go", "isolated := m.segment.hearsNobody || m.segment.noAddress", "isolated := m.segment.hearsNobody"},
	{"E13: an active without a history gets no more time", "detector.go", "if now.Sub(d.steadySince) < t.newFor", "if false"},
	{"E13: somebody has no history for ever", "detector.go", "if now.Sub(d.steadySince) < t.newFor", "if t.newFor > 0"},
	{"E13: a history outlives a network failure", "detector.go", "now.Sub(d.advertAt) > jitterLimit(max(d.interval, h.Interval))", "d.advertAt.IsZero()"},
	{"E13: who has no history is asked late", "detector.go", "now.Add(d.missedAfter)", "now.Add(suspectAfter(d.deadInterval))"},
	{"E14: a pause does not fence", "fence.go", "\tm.fence()\n\tm.active.pauseCheckFrom", "\tm.active.pauseCheckFrom"},
	{"E14: an answer from before the pause ends the check", "query.go", " && !q.at.Before(m.active.pauseCheckFrom)", ""},
	{"E14: one question must do", "fence.go", "case m.due(m.pauseQueryAt()):\n\t\tm.sendRound(nil, AllPaths)\n", ""},
	{"E14: one answer stands for all", "fence.go", "if p.awaited {\n\t\t\treturn", "if false && p.awaited {\n\t\t\treturn"},
	{"E14: a claim survives a pause", "fence.go", "if m.pending != noRequest {\n\t\t\tm.withdraw(Reason{", "if false {\n\t\t\tm.withdraw(Reason{"},
	{"E14: a claim that nobody was told of for long succeeds", "backup.go", "case unheard >= (missedAdverts-1)*m.cfg.AdvertInterval && !m.starved():", "case false:"},
	{"E14: a starved node starts over for ever", "fence.go", "case m.starved():", "case false:"},
	{"E14: a starved node must prove its reception between two pauses", "fence.go", "s.framesWaitedAt = now", ""},
	{"E14: a starved node that loses frames keeps its proof", "fence.go", " && step < missedAdverts-1", ""},
	{"E14: a starved node takes itself for deaf", "claim.go", "m.starvation.endsAt(jitterLimit(m.cfg.AdvertInterval))", "time.Time{}"},
	{"E14: only a reported pause starves", "machine.go", "if late > PauseAfter(m.cfg.AdvertInterval) {", "if false {"},
	{"E14: a starved node rests after an interrupted claim", "backup.go", "case ev.Interrupted && m.starved():", "case false:"},
	{"E14: a node counts as starved beside a healthy peer", "machine.go", "m.starvation.heardHolder(m.now, h.Seq-was.Seq)", ""},
	{"E14: a backup knows what it knew before a pause", "claim.go", "t.listenUntil(later(t.notBefore, now.Add(listen)))", "t.listenUntil(t.notBefore.Add(0 * listen))"},
	{"E14: a backup that is always paused waits for ever", "claim.go", "if !t.excusesSleep(now) {", "if false {"},
	{"E14: a proof from before a pause will do", "fence.go", "\tm.segment.firstSolicit = time.Time{}\n\tm.segment.receivedAt = time.Time{}\n", ""},
	{"E3, E4: a backup that becomes fit does not ask", "claim.go", "vacant == WhyActiveSilent || ", ""},
	{"E2: a hello need not be fresh", "session.go", "h.nonce != 0 && h.echo == p.nonce", "h.nonce != 0"},
	{"E2: a session of an earlier life is believed", "session.go", " || boot != p.cur.boot", ""},
	{"E2: a session speaks for anybody", "session.go", "node != peer || ", ""},
	{"E2: the tag is not looked at", "codec.go", "hmac.Equal(got, tag(signed, key))", "(true || hmac.Equal(got, tag(signed, key)))"},
	{"Q1: a voter promises to everybody", "quorum/voter.go", "(own || !now.Before(p.until))", "true"},
	{"Q1: a promise never ends", "quorum/voter.go", "(own || !now.Before(p.until))", "(own || p.node == \"\")"},
	{"Q1: a promise is not prolonged", "quorum/voter.go", "(own || !now.Before(p.until))", "!now.Before(p.until)"},
	{"Q1: a new boot inherits the promise", "quorum/voter.go", " && p.boot == r.Boot", ""},
	{"Q1: a promise is shorter than asked", "quorum/voter.go", "now.Add(r.Lease)", "now.Add(r.Lease * 9 / 10)"},
	{"Q2: a voter promises at once after its start", "quorum/voter.go", "now.Add(MaxLease)", "now"},
	{"Q2: it waits only for a short lease", "quorum/voter.go", "now.Add(MaxLease)", "now.Add(MaxLease / 2)"},
	{"Q3: no allowance for drift", "quorum/candidate.go", "c.cfg.Lease*9/10", "c.cfg.Lease"},
	{"Q3: a vote counts from the latest request", "quorum/candidate.go", "b.granted = v.Sent", "b.granted = c.sent"},
	{"Q3: half of the votes are enough", "quorum/candidate.go", "len(c.voters)/2 + 1", "(len(c.voters) + 1) / 2"},
	{"Q3: every answer is a vote", "quorum/candidate.go", "v.Answer == Granted", "v.Answer != NotYet"},
	{"Q4: votes that were given back still count", "quorum/candidate.go", "sent <= c.returned", "sent == 0"},
	{"Q4: votes cannot be given back", "quorum/voter.go", "r.Wish == Return && own", "false"},
	{"Q4: anybody can give a vote back", "quorum/voter.go", "r.Wish == Return && own", "r.Wish == Return"},
	{"Q5: requests are taken in any order", "quorum/voter.go", "r.Boot == s.boot && r.Sent <= s.sent", "false"},
	{"Q5: any boot is admitted", "quorum/voter.go", " && r.Ticket != v.ticket(s)", " && false"},
	{"Q5: the ticket never changes", "quorum/voter.go", "v.boot + s.boots", "v.boot"},
	{"Q5: a restarted voter has its old tickets", "quorum/voter.go", "v.boot + s.boots", "1 + s.boots"},
	{"Q5: a vote for an earlier boot counts", "quorum/candidate.go", " || v.Boot != c.cfg.Boot", ""},
	{"Q5: a vote of another group counts", "quorum/candidate.go", "v.Group != c.cfg.Group || ", ""},
	{"Q6: no candidate gives way", "quorum/candidate.go", " && !before {", " && (!before || true) {"},
	{"Q6: all candidates give way", "quorum/candidate.go", "b.last.Holder < c.cfg.Node", "b.last.Holder != c.cfg.Node"},
	{"Q6: a candidate that hears no majority keeps votes", "quorum/candidate.go", "return open >= c.majority()", "return open > 0"},
	{"Q keys: one key for all voters", "quorum/codec.go", "\\x00\"+voter", "\\x00\""},
	{"Q keys: a vote is not checked", "quorum/codec.go", "sealedWith(b, keys[v.Voter]) == nil", "false"},
	{"E17: a claim needs no lease", "claim.go", "case m.receptionProven(w) && !m.leaseOK():", "case false:"},
	{"E17: a handover needs no lease", "handover_incoming.go", "m.incoming.awaitsLease = !m.leaseOK()", "m.incoming.awaitsLease = false"},
	{"E17: an active goes on without its lease", "majority.go", "\tif m.needsLease() {\n", "\tif false {\n"},
	{"E17: a node that hears no majority is a candidate", "majority.go", "= !m.now.Before(m.majorityEnds())", "= m.needsLease() && !m.leaseOK()"},
	{"E17: the votes go back before the VIP is off", "majority.go", "case s.mayHaveVIP && m.leaseOK():", "case false:"},
	{"E17: the votes do not go back after a release", "release.go", "m.majority.mayHaveVIP && ev.Err != nil", "m.majority.mayHaveVIP || false"},
	{"E17: the hold of an active outlasts its lease", "majority.go", "Hold{Until: s.candidate.Until()}", "Hold{Until: s.candidate.HeardUntil()}"},
	{"E17: a drain gets no hold", "majority.go", "case m.drainsToSuccessor():", "case false:"},
	{"E17: a drain goes on without the active", "majority.go", " && m.peers.active(m.now) != nil", ""},
	{"E17: a drain without a majority never ends", "majority.go", "m.majority.lease + m.cfg.AnswerTimeout", "time.Hour"},
	{"E17: a node that lost its lease drains", "splitbrain.go", " && !m.hasVoters()", ""},
	{"E17: backups race for the votes", "majority.go", "if better == 0 {", "if true {"},
	{"E17: nodes that start together race for the votes", "majority.go", "later(turn, m.majority.unreadyAt)", "turn"},
	{"E17: a new active is waited for longer than its lease", "peers.go", "else if m.hasVoters() {", "else if false {"},
	{"E17: a pause is the voters' fault", "majority.go", "!s.lacking {", "false {"},
}

// TestMutants checks that each mutant still fits the source. With -mutants it also checks that the other tests catch
// it.
func TestMutants(t *testing.T) {
	if *runMutants { // a test that fails anyway would catch every mutant
		for _, file := range []string{"doc.go", "quorum/doc.go"} {
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if failure := firstFailure(t, file, string(source)); failure != "" {
				t.Fatalf("without a mutant: %s", failure)
			}
		}
	}
	for _, m := range mutants {
		t.Run(m.rule, func(t *testing.T) {
			source := mutate.Source(t, m.file, m.old, m.new)
			if !*runMutants {
				return
			}
			t.Parallel()
			failure := firstFailure(t, m.file, source)
			if failure == "" {
				t.Fatal("no test catches it")
			}
			t.Log("caught by", failure)
		})
	}
}

// firstFailure runs the quick tests first, since they catch most mutants.
func firstFailure(t *testing.T, file, source string) string {
	const slow, slowest = "TestOneFault|TestOutages|TestHandoverInterruptedAtEachStep", "TestSimulation"
	const schedules = "-schedules=1000"
	return mutate.FirstFailure(t, file, source,
		[]string{schedules, "-test.skip", "TestMutants|TestThePackageIsPure|" + slow + "|" + slowest},
		[]string{schedules, "-test.run", slow},
		[]string{schedules, "-test.run", slowest},
	)
}

// The package decides and never acts. Only so can the same Machine run in a keeper and in ten thousand simulated
// clusters, and only so does a seed always give the same schedule.
func TestThePackageIsPure(t *testing.T) {
	names, err := filepath.Glob("*.go")
	if err != nil || len(names) == 0 {
		t.Fatalf("no source: %v", err)
	}
	clock := map[string]bool{
		"Now": true, "Since": true, "Until": true, "Sleep": true, "After": true, "AfterFunc": true, "Tick": true,
		"NewTimer": true, "NewTicker": true,
	}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, imp := range file.Imports {
			switch path := strings.Trim(imp.Path.Value, `"`); {
			case strings.Contains(path, ".") && !strings.HasSuffix(path, "/election/quorum") && !strings.HasSuffix(path, "/sys/cursor"):
				t.Errorf("%s imports %s: the standard library is enough", name, path)
			case path == "net" || path == "os" || path == "log" || path == "log/slog" || path == "sync" || strings.HasPrefix(path, "math/rand"):
				t.Errorf("%s imports %s: sockets, logs, locks and chance belong to the shell", name, path)
			}
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GoStmt:
				t.Errorf("%s starts a goroutine", name)
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && clock[n.Sel.Name] {
					t.Errorf("%s asks the clock: time.%s", name, n.Sel.Name)
				}
			}
			return true
		})
	}
}
