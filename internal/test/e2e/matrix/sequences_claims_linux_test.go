package matrix

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// Every claim of 'tandem status' is a prediction. A sequence with the feature try-KIND ends with an experiment that tests
// the claims of that kind, while the operator's commands are still in force. The feature with-FAULT adds a fault that lasts
// through the experiment.

// experiments has, for each kind of claim, what finds such a claim in the status and what then tests it.
var experiments = map[string]struct {
	claim func(c *cluster, status string) (words []string)
	try   func(c *cluster, words []string, held *heldConnections) error
}{
	"try-reboot":   {(*cluster).claimsSafeReboot, (*cluster).tryReboot},
	"try-lossless": {(*cluster).claimsLossless, (*cluster).tryHandover},
	"try-takeover": {claimsNo(`trouble: (No spare|No balancer holds|The host of)`), (*cluster).tryTakeover},
	"try-well":     {claimsNo(`trouble: `), (*cluster).tryEverything},
	"try-remedy":   {(*cluster).claimsRemedy, (*cluster).tryRemedy},
}

// lastingFaults leave the site serving. They are given a backup.
var lastingFaults = map[string]func(c *cluster, backup string) openFault{
	"with-backup-off": func(c *cluster, lb string) openFault {
		return openFault{lb: lb, part: fault.InHost, undo: powerOff(c, lb)}
	},
	"with-backup-unplugged": func(c *cluster, lb string) openFault {
		return openFault{lb: lb, part: fault.InNetwork, undo: c.inject(fault.FrontLinkDown, lb)}
	},
	"with-backup-walled": func(c *cluster, lb string) openFault {
		undo := closePort(c, lb)
		c.UntilPorts(c.active(), lb, "blocked", func(r rig.PortResults) bool { return r.Blocked > 0 })
		return openFault{lb: lb, part: fault.InFirewall, undo: undo}
	},
	"with-backend-dead": func(c *cluster, _ string) openFault {
		undo := c.inject(fault.Firewall("meta l4proto tcp drop"), "web1")
		for _, lb := range c.balancers {
			c.UntilSays(lb, "backends --node "+lb+" web", "Its check fails")
		}
		return openFault{undo: undo}
	},
}

// claimsToTry has a sequence for each kind of claim, and those in which a claim has been false.
var claimsToTry = map[string]string{
	"safe to reboot":                 "try-reboot | active |",
	"a reboot needs the last voters": "safety try-reboot with-backup-off | active |",
	"lossless":                       "try-lossless | active |",
	"a spare takes over":             "try-takeover | active |",
	"a walled spare is passed over":  "three safety try-lossless with-backup-walled | active |",
	"a walled active hands over":     "spread preempt try-well | active | port-closed/32s +34s",
	"all is well":                    "try-well | active |",
	"a remedy makes the files equal": "try-remedy | backup | apply rollback edit-and-reload",
	"a remedy ends a maintenance":    "try-remedy | backup | maint-on",
}

// drawExperiment returns the features of a seed's experiment.
func drawExperiment(seed uint64) []string {
	r := rand.New(rand.NewPCG(seed, 1))
	kinds, faults := slices.Sorted(maps.Keys(experiments)), slices.Sorted(maps.Keys(lastingFaults))
	features := []string{kinds[r.IntN(len(kinds))]}
	if i := r.IntN(len(faults) + 1); i < len(faults) {
		features = append(features, faults[i])
	}
	return features
}

// noticeTime is longer than a vote lasts, and than a report or an advert counts.
const noticeTime = 3500 * time.Millisecond

// notice waits until the keepers that run have had the time to notice what has just happened.
func (c *cluster) notice() {
	moment := time.Now().Add(noticeTime)
	c.Until("the keepers have noticed it", func() (bool, string) { return c.KeepersReportedAfter(moment) })
}

// tryClaims runs the experiment of a sequence, if it has one, and returns an error if a claim was false.
func (c *cluster) tryClaims(q sequence) error {
	i := slices.IndexFunc(q.features, func(feature string) bool { return strings.HasPrefix(feature, "try-") })
	if i < 0 {
		return nil
	}
	experiment, undisturbed := experiments[q.features[i]], len(q.moves) == 0
	c.untilCalm()
	c.faults = append(c.faults, openFault{undo: func() {}}) // with a fault in force, hold does not ask every balancer
	defer c.endFaults(func(openFault) bool { return true })
	for _, feature := range q.features {
		if begin := lastingFaults[feature]; begin != nil {
			c.faults, undisturbed = append(c.faults, begin(c, c.besides(c.active())[0])), false
			c.notice()
		}
	}
	held := c.hold(fault.Free)
	defer held.close()
	c.notice()
	var (
		status string
		words  []string
	)
	c.Until("the status makes the claim, if nothing speaks against it", func() (bool, string) {
		status = c.UntilSays(c.active(), "status", "reboot lb1?")
		words = experiment.claim(c, status)
		return words != nil || !undisturbed, status
	})
	if c.T.Logf("%s: the status claims %q", q.features[i], words); words == nil {
		return nil
	}
	if err := experiment.try(c, words, held); err != nil {
		return fmt.Errorf("a claim of the kind %s is false: %w\nThe status was:\n%s", strings.TrimPrefix(q.features[i], "try-"), err, status)
	}
	return nil
}

// untilCalm waits until each balancer is active or a backup in each group, and names the same active as the others.
func (c *cluster) untilCalm() {
	c.Until("the balancers are calm", func() (bool, string) {
		c.pause(0)
		actives := map[int]string{}
		for _, lb := range c.balancers {
			st, err := c.Status(lb)
			if err != nil || len(st.Groups) != len(c.vips) {
				return false, fmt.Sprint(lb, " has no status: ", err)
			}
			for i, g := range st.Groups {
				if other, known := actives[i]; g.Active == "" || known && other != g.Active || g.State != "active" && g.State != "backup" || g.Fitness != 255 && st.Maint.IsZero() {
					return false, fmt.Sprintf("%s: %+v", lb, g)
				}
				actives[i] = g.Active
			}
		}
		return true, ""
	})
}

// active returns the active balancer of the first group.
func (c *cluster) active() (lb string) {
	c.Until("a balancer is active", func() (bool, string) {
		st, err := c.Status(c.operator())
		if err != nil || len(st.Groups) == 0 {
			return false, fmt.Sprint(err)
		}
		lb = st.Groups[0].Active
		return lb != "" && !c.harmed(lb, fault.InHost), lb
	})
	return lb
}

// answers opens a new connection to each frontend that passes the proxy, and says which fail.
func (c *cluster) answers() (wrong error) {
	for _, vip := range c.vips {
		conn, err := rig.Connect(c.T.Context(), c.Client, c.sources[0], netip.AddrPortFrom(vip, proxiedPort))
		if err == nil {
			err = roundTrip(conn, 100)
			conn.Close()
		}
		wrong = errors.Join(wrong, err)
	}
	return wrong
}

// eventually returns the last error of a check that does not succeed in time.
func (c *cluster) eventually(check func() error) (err error) {
	ctx, cancel := context.WithTimeout(c.T.Context(), testenv.Patience)
	defer cancel()
	testenv.Poll(ctx, func() bool { err = check(); return err == nil })
	return err
}

func claimsNo(pattern string) func(*cluster, string) []string {
	return func(_ *cluster, status string) []string {
		if regexp.MustCompile(pattern).MatchString(status) {
			return nil
		}
		return []string{"there is no", pattern}
	}
}

// claimsSafeReboot returns a balancer that runs and is called safe to reboot.
func (c *cluster) claimsSafeReboot(status string) []string {
	for _, m := range regexp.MustCompile(`reboot (\w+)\? yes`).FindAllStringSubmatch(status, -1) {
		if !c.harmed(m[1], "host") {
			return m[1:]
		}
	}
	return nil
}

func (c *cluster) tryReboot(words []string, held *heldConnections) error {
	lb := words[0]
	c.Signal(lb, syscall.SIGTERM)
	if err := c.Ended(lb); err != nil {
		return err
	}
	c.cutPower(lb)
	c.notice()
	if err := c.answers(); err != nil {
		return err
	}
	return held.check()
}

// cutPower switches a balancer off until the faults end.
func (c *cluster) cutPower(lb string) {
	if c.harmed(lb, fault.InNetwork) || c.harmed(lb, fault.InFirewall) { // the host must have its links when it boots
		i := slices.IndexFunc(c.faults, func(f openFault) bool { return f.lb == lb })
		c.faults[i].undo()
		c.faults = slices.Delete(c.faults, i, i+1)
	}
	c.faults = append(c.faults, openFault{lb: lb, part: fault.InHost, undo: c.inject(fault.PowerLoss, lb)})
}

// claimsLossless returns a balancer to which the first group is said to move without loss.
func (c *cluster) claimsLossless(status string) []string {
	_, groups, _ := strings.Cut(status, "\nvip ")
	first, _, _ := strings.Cut(groups, "\nvip ")
	if m := regexp.MustCompile(`handover to (\w+): lossless`).FindStringSubmatch(first); m != nil {
		return m[1:]
	}
	return nil
}

func (c *cluster) tryHandover(words []string, held *heldConnections) error {
	var err error
	for range 3 { // a starved balancer may be unfit for a moment
		if _, err = c.Tandem(c.active(), "handover", "--group", "default", "--to", words[0]); err == nil {
			return errors.Join(c.answers(), held.check())
		}
		c.notice()
	}
	return err
}

func (c *cluster) tryTakeover([]string, *heldConnections) error {
	c.cutPower(c.active())
	return c.eventually(c.answers)
}

// tryEverything asks every frontend, and from the active balancer every backend.
func (c *cluster) tryEverything(_ []string, held *heldConnections) error {
	wrong := c.answers()
	ask := func(from string, to netip.AddrPort) {
		conn, err := rig.Connect(c.T.Context(), c.Hosts[from], netip.Addr{}, to)
		if err == nil {
			if !rig.AnswersWithin(conn, testenv.Patience) {
				err = fmt.Errorf("%v does not answer", to)
			}
			conn.Close()
		}
		wrong = errors.Join(wrong, err)
	}
	for _, vip := range c.vips {
		ask("client", netip.AddrPortFrom(vip, 80))
	}
	for _, backend := range cellBackends {
		ask(c.active(), netip.AddrPortFrom(c.onBack(backend), 80))
	}
	return errors.Join(wrong, held.check())
}

// claimsRemedy returns a trouble whose remedy is a command that changes something, that command, and where to type it.
func (c *cluster) claimsRemedy(status string) []string {
	if m := regexp.MustCompile(`(?m)^(?:trouble|note): (.*) Next: tandem ((?:maint|ready|confirm|reload) ?[^,\n]*?)(?:, on (\w+))?\.$`).FindStringSubmatch(status); m != nil {
		return m[1:]
	}
	if m := regexp.MustCompile(`(?m)^(?:trouble|note): (.*) Next: (tandem apply, on the balancer|put the same files on all balancers, then: tandem reload)`).FindStringSubmatch(status); m != nil {
		return []string{m[1], m[2], ""}
	}
	return nil
}

// equalFiles follows a remedy for different configurations. The active has the right files.
func (c *cluster) equalFiles(remedy string) error {
	active := c.active()
	if strings.HasPrefix(remedy, "tandem apply") {
		_, err := c.Tandem(active, "apply")
		if err != nil { // the remedy allows this for a balancer that was changed by hand
			_, err = c.Tandem(active, "apply", "--force")
		}
		return err
	}
	right, err := os.ReadFile(c.fileOf(active))
	for _, lb := range c.balancers {
		if rig.Write(c.T, c.fileOf(lb), string(right)); err == nil && !c.harmed(lb, fault.InHost) {
			_, err = c.Tandem(lb, "reload")
		}
	}
	return err
}

func (c *cluster) tryRemedy(words []string, _ *heldConnections) error {
	trouble, command, lb := words[0], words[1], words[2]
	if lb == "" {
		lb = c.active()
	}
	var err error
	if strings.Contains(command, "tandem ") {
		err = c.equalFiles(command)
	} else {
		_, err = c.Tandem(lb, strings.Fields(strings.ReplaceAll(command, "'", ""))...)
	}
	if err != nil {
		return err
	}
	return c.eventually(func() error {
		if out, err := c.Tandem(c.active(), "status"); err != nil || strings.Contains(out, trouble) {
			return fmt.Errorf("after 'tandem %s' on %s the status still says %q (%v)", command, lb, trouble, err)
		}
		return nil
	})
}
