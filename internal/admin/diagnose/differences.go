package diagnose

import (
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// Differences returns the problems that come from differences between the balancers, the worst first.
func Differences(c status.Cluster) []Trouble {
	f := &finder{c: c}
	f.differences()
	return f.all
}

// differences looks for what one balancer serves and another would not, and for other settings that differ.
func (f *finder) differences() {
	said := f.gaps()
	var (
		differ, more bool
		named        []string
		versions     []string
		notCompared  []string
	)
	for _, v := range f.fresh() {
		s := v.Status
		if !slices.Contains(versions, s.Version) {
			versions = append(versions, s.Version)
		}
		differ = differ || len(differingFrom(f.c, s.Config)) > 0
		if v.Node != f.c.Node { // the answering balancer has compared itself with all
			continue
		}
		notCompared = s.Config.NotCompared
		for _, d := range s.Config.Differences {
			more = more || d.More
			for _, what := range d.What {
				if !slices.Contains(named, what) {
					named = append(named, what)
				}
			}
		}
	}
	compared := len(named) > 0
	named = slices.DeleteFunc(named, func(what string) bool { return said[what] })
	if len(named) > maxNames {
		named, more = named[:maxNames], true
	}
	if more {
		named = append(named, "there is more")
	}
	switch {
	case len(named) > 0:
		f.add("configurations-differ", false, sameFiles(f.c), "The balancers have different configurations: %s.", strings.Join(named, "; "))
	case differ && !compared && len(versions) == 1:
		f.add("configurations-differ", false, sameFiles(f.c), "The balancers have different configurations.")
	}
	switch {
	case len(versions) > 1 && (len(notCompared) > 0 || differ && !compared): // one new key is enough to make the hashes differ
		f.add("configurations-differ", false, "finish the upgrade", "The balancers run different versions (%s), so their configurations are not compared.", strings.Join(versions, ", "))
	case len(notCompared) > 0: // builds without the repository have the same name
		f.add("configurations-differ", false, compareKeysByDoctor, "The balancers run different versions or have different keys, so the configuration of %s is not compared.", names(notCompared))
	}
}

// differingFrom returns the balancers that have another configuration. Config.Others comes from gossip, which lags behind
// a change, so a balancer's own report overrules it.
func differingFrom(c status.Cluster, conf status.Config) []string {
	return slices.DeleteFunc(slices.Clone(conf.Others), func(node string) bool {
		v, _ := c.Find(node)
		return v.Fresh() && conf.Digest != "" && v.Status.Config.Digest == conf.Digest && v.Status.Config.Hash == conf.Hash
	})
}

// gaps reports what a balancer lacks to serve another one's clients, and returns the clauses that it has used.
func (f *finder) gaps() (said map[string]bool) {
	said = map[string]bool{}
	for _, v := range f.fresh() {
		for _, gap := range slices.Concat(v.Status.Config.Gaps, f.missingVIPs(v)) {
			gap.Lacks = slices.DeleteFunc(slices.Clone(gap.Lacks), func(lack string) bool { return said[gap.Node+" "+lack] })
			for _, lack := range gap.Lacks {
				said[gap.Node+" "+lack] = true
			}
			if len(gap.Lacks) > 0 {
				f.add("configurations-differ", true, sameFiles(f.c), "%v: while it is active, it fails clients that %s would serve.", gap, v.Node)
			}
		}
	}
	return said
}

// missingVIPs compares the VIPs of a balancer with those that the others report. This works with every version, and also
// between balancers that ignore each other's adverts because of the difference.
func (f *finder) missingVIPs(v status.NodeView) (all []status.Gap) {
	for _, o := range f.fresh() {
		if len(o.Status.Processes)+len(o.Status.Groups) == 0 { // its keeper has not reported yet
			continue
		}
		for _, g := range v.Status.Groups {
			gap := status.Gap{Node: o.Node, Group: g.Name}
			for _, vip := range g.VIPs {
				if theirs := o.Group(g.Name); theirs == nil || !slices.Contains(theirs.VIPs, vip) {
					gap.Lacks = append(gap.Lacks, status.NoVIP(vip, g.Name))
				}
			}
			all = append(all, gap)
		}
	}
	return all
}

// files looks for balancers that would not start again.
func (f *finder) files() {
	for _, v := range f.fresh() {
		if file := v.Status.Config.File; file != nil && file.State == status.FileBroken {
			f.add("would-not-start", true, "correct it; on "+v.Node+": tandem check "+file.Path, "%s would not start again with its configuration on disk: %s.", v.Node, strings.TrimSuffix(file.Error, "."))
		}
		said := func(what string) bool {
			return slices.ContainsFunc(f.all, func(t Trouble) bool { return t.What == what })
		}
		a := v.Status.Config.Applied
		if a == nil {
			continue
		}
		switch left := a.ConfirmBy.Sub(v.Status.At); {
		case a.Trouble != "" && !said(a.Trouble+"."):
			do := "compare 'tandem history' on the balancers; on the one whose files shall count: tandem apply --force"
			if a.Busy {
				do = "remove that cause; " + v.Node + " keeps trying"
			}
			f.add("would-not-start", true, do, "%s.", a.Trouble)
		case a.ConfirmBy.IsZero():
		case left < -status.StaleAfter:
			f.add("would-not-start", true, "make sure that its disk has room and can be written; for the reason, see "+logOf(v),
				"The configuration on %s was not confirmed and should have been undone %v ago, but it is still in effect.", v.Node, left.Abs().Round(time.Second))
		case v.Node != f.c.Node:
		case left < time.Second:
			f.add("would-not-start", false, "look again in a moment", "The configuration in effect was not confirmed, and is due to be undone now.")
		default:
			f.add("would-not-start", false, "to keep it: tandem confirm", "The configuration in effect is not confirmed, and is undone in %v.", left.Round(time.Second))
		}
	}
}

// edits looks for changes that were saved, and neither applied nor reloaded.
func (f *finder) edits() {
	s := setupOf(f.c)
	if s.applying { // a version is accepted before it is loaded
		return
	}
	load := "tandem reload"
	if s.apply {
		load = "tandem apply"
	}
	for _, v := range f.fresh() {
		file := v.Status.Config.File
		if file == nil {
			continue
		}
		for _, e := range file.Ignored {
			do := "on " + v.Node + ", correct it, then: " + load
			if e.Accepted != "" {
				do += "; or discard it: sudo cp " + phrase.ForShell(e.Accepted) + " " + phrase.ForShell(e.Path)
			}
			f.addOn(v.Node, "edit-refused", false, do,
				"%s does not use the edit of %s, even after a restart: %s.", v.Node, e.Path, strings.TrimSuffix(e.Why, "."))
		}
		if len(file.Changed) == 0 || len(file.Renewed) > 0 { // a renewal has its own note and advice
			continue
		}
		do := "on " + v.Node + ", review them with '" + load + " --dry-run', then: " + load
		f.addOn(v.Node, "edit-not-applied", false, do,
			"%s has changes on disk that are not in effect, and a restart would load them: %s.", v.Node, names(file.Changed))
	}
}

// gossipKeyFiles looks for a replacement of the gossip key that is not finished, and names its next step.
func (f *finder) gossipKeyFiles() {
	load := "tandem apply"
	if s := setupOf(f.c); !s.files {
		load = restartEach
	} else if !s.apply {
		load = s.reload()
	}
	for _, v := range f.fresh() {
		k := v.Status.Gossip.Keys
		switch extra := slices.IndexFunc(k.InUse, func(key string) bool { return !slices.Contains(k.InFile, key) }); {
		case len(k.InUse) > 0 && !k.Fits(k.InFile):
			f.add("gossip-key-unfinished", false, "put the key "+k.InUse[0]+" in place of the old one in the gossip key file of all machines, then: "+load,
				"The gossip key file that %s has loaded is older than the keys that it uses.", v.Node)
		case extra >= 0:
			f.add("gossip-key-unfinished", false, "if it is the new key: tandem keys use "+k.InUse[extra]+"; if it is the old one: tandem keys remove "+k.InUse[extra],
				"%s accepts the gossip key %s, which is not in its key file.", v.Node, k.InUse[extra])
		default:
			continue
		}
		return // each step is for all balancers
	}
}
