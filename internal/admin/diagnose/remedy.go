package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
)

// setup is how the balancers that answer are run. It decides which commands a remedy may name.
type setup struct {
	apply       bool // all take part in 'tandem apply'
	applying    bool // a version is on its way, so another 'tandem apply' would be refused
	unconfirmed bool // that version waits for 'tandem confirm'
	remote      bool // all have a balancer key, without which they accept no commands from each other
	files       bool // all have a configuration file, and not only flags
	differ      bool // their configurations differ
}

func setupOf(c status.Cluster) setup {
	s := setup{apply: true, remote: true, files: true}
	for _, v := range c.Nodes {
		if !v.Fresh() {
			continue
		}
		conf := v.Status.Config
		s.apply, s.remote = s.apply && conf.Applied != nil, s.remote && v.Status.Authenticated
		s.files = s.files && (conf.File != nil || conf.Digest == "") // versions without a digest do not name their file
		s.differ = s.differ || len(differingFrom(c, conf)) > 0
		if a := conf.Applied; a != nil {
			s.applying, s.unconfirmed = s.applying || a.Busy, s.unconfirmed || a.ConfirmBy.After(v.Status.At)
		}
	}
	return s
}

// wait returns what must happen before the configuration can be changed again; "" if nothing.
func (s setup) wait() string {
	switch {
	case s.unconfirmed:
		return "keep the present change with 'tandem confirm', or wait until it is undone"
	case s.applying:
		return "wait until the change that is being applied is done"
	}
	return ""
}

const (
	// onceSafe goes with advice to restart a balancer that serves or votes. Whether that is safe is for [Reboot] to say.
	onceSafe    = "once 'tandem status' says that it is safe to reboot"
	restartEach = "restart the balancers one after the other, each " + onceSafe
	// overwrite goes with advice to apply while the configurations differ. It is a condition, since --force overrules the
	// other refusals as well.
	overwrite = " (add --force if its only objection is that another balancer was changed by hand)"
	// sameGossipKey is the remedy for balancers with different gossip keys. A reload does not replace the keys in use.
	sameGossipKey = "put the same gossip.key on all balancers (sha256sum compares them), and restart the one that had the wrong key"
)

// Remedies that name 'tandem doctor', and their parts. The doctor has others in their place: see [doctor.ownAdvice].
const (
	openGossipPort      = "open TCP and UDP of the gossip port (7946) between the balancers"
	openGossip          = openGossipPort + "; tandem doctor looks for other causes"
	compareKeys         = "finish the upgrade; if there is none, compare the balancer keys"
	compareKeysByDoctor = compareKeys + ": tandem doctor"
	both                = "both"
)

func askDoctor(where string) string { return "tandem doctor, on " + where }

func unlessKeepalived(do string) string {
	return "unless keepalived runs on another host: " + do
}

func (s setup) reload() string {
	switch {
	case !s.files:
		return restartEach
	case s.remote:
		return "tandem reload --node all"
	}
	return "tandem reload, on each balancer"
}

// change completes an edit of the configuration with the step that brings that key into effect.
func change(c status.Cluster, edit, key string) string {
	switch s := setupOf(c); {
	case s.wait() != "":
		return s.wait() + "; then " + edit
	case s.apply && s.differ:
		return edit + ", then: tandem apply" + overwrite
	case s.apply:
		return edit + ", then: tandem apply"
	case config.NeedsRestart(key):
		return edit + " on each balancer, then " + restartEach
	default:
		return edit + " on each balancer, then: " + s.reload()
	}
}

// sameFiles is the remedy for balancers with different configurations. Which keys differ is not known here.
func sameFiles(c status.Cluster) string {
	switch s := setupOf(c); {
	case s.wait() != "":
		return s.wait()
	case s.apply:
		return "tandem apply, on the balancer that has the right files" + overwrite
	case !s.files:
		return "give all balancers the same flags, and " + restartEach
	default:
		for _, v := range c.Nodes {
			if t, fails := failingTemplate(v); fails { // a restart would take in what a reload rightly refuses
				return "correct the template for " + t.Target + " on " + v.Node + ", put the same files on all balancers, then: " + s.reload()
			}
		}
		return "put the same files on all balancers, then: " + s.reload() + "; restart one that refuses the reload, " + onceSafe
	}
}

// logOf says where the log of a balancer is.
func logOf(v status.NodeView) string {
	if v.Status.Systemd {
		return "journalctl -u tandem, on " + v.Node
	}
	return "the log of " + v.Node
}

// restoreVoters says how the voters that are not ready come back.
func restoreVoters(c status.Cluster, votes *status.Votes) string {
	var steps []string
	for _, v := range votes.Voters {
		if step := restoreVoter(c, v); step != "" {
			steps = append(steps, step)
		}
	}
	if len(steps) == 0 {
		return "run the witness on a host without a balancer"
	}
	return strings.Join(steps[:min(len(steps), maxNames)], "; ")
}

func restoreVoter(c status.Cluster, voter status.Voter) string {
	v, balancer := c.Find(voter.Name)
	switch {
	case voter.Starting:
		return fmt.Sprintf("wait some seconds until %s, which has just started, votes", voter.Name)
	case voter.Answers:
		return ""
	case balancer && slices.Contains([]status.MemberState{status.MemberLeft, status.MemberFailed}, v.Member):
		return "bring " + voter.Name + " back"
	case balancer:
		return fmt.Sprintf("see whether %s runs, and open UDP port %d there", voter.Name, voter.Addr.Port())
	}
	return fmt.Sprintf("start the voter %s on %v or, if it runs, open UDP port %d there and check that its key file was made for the name %[1]s", voter.Name, voter.Addr.Addr(), voter.Addr.Port())
}
