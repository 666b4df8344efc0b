package apply

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// estate is a site that was set up with 'tandem init', and has machines to spare.
type estate struct{ *rig.ApplyPair }

// ownEtc stands for /etc/tandem: each host has a /run of its own.
const ownEtc = "/run/etc"

// newEstate returns lb1 and lb2, which serve web1.
func newEstate(t *testing.T) estate {
	e := estate{&rig.ApplyPair{Site: rig.NewSiteOn(t, lab.Config{}, "lb3", "lb4", "web4"), Dirs: map[string]string{}}}
	e.Env = append(os.Environ(), "STATE_DIRECTORY="+ownEtc+"/state") // as the units do
	for name, host := range e.Hosts {
		dir, err := host.File(ownEtc)
		if err == nil {
			err = os.MkdirAll(dir+"/state", 0o755)
		}
		if err != nil {
			t.Fatal(err)
		}
		e.Dirs[name] = dir
	}
	e.enroll("lb1", "lb2", "--vip", rig.VIP.String())
	for _, lb := range rig.Balancers {
		e.edit(lb, rig.SlowAdverts)
		e.boot(lb)
	}
	e.UntilOwnedBy("")
	e.addApp("lb1", "web1")
	e.UntilServedBy("web1")
	return e
}

// enroll runs 'tandem init' on one host, and the line that it prints on another.
func (e estate) enroll(from, host string, flags ...string) {
	e.T.Helper()
	said, line := new(testsite.Tail), ""
	inviting, err := e.Hosts[from].Start(lab.Command{Path: e.Exe(from), Args: append([]string{"init", "--dir", ownEtc}, flags...), Stdout: said, Stderr: said})
	if err != nil {
		e.T.Fatal(err)
	}
	e.Until("init prints a line for "+host, func() (bool, string) {
		line = regexp.MustCompile(`echo tandem-\S+ \| sudo tandem init .*`).FindString(said.String())
		return line != "", said.String()
	})
	e.Command(host, "/bin/sh", "-c", strings.Replace(line, "sudo tandem", e.Exe(host), 1)+" --dir "+ownEtc)
	if err := inviting.Wait(); err != nil {
		e.T.Fatalf("%v\n%s", err, said)
	}
}

func (e estate) boot(lb string, flags ...string) {
	e.Start(lb, append([]string{"lb", "--config", ownEtc + "/tandem.toml"}, flags...)...)
}

func (e estate) startAgent(host string) {
	e.Start(host, "agent", "--config", ownEtc+"/agent.toml")
}

func (e estate) addApp(lb, host string) {
	e.T.Helper()
	e.enroll(lb, host, "--invite", "--app-port", "3000")
	e.Start(host, "webapp", "--listen", ":3000", "--name", host)
	e.startAgent(host)
}

func (e estate) stop(host string) {
	e.T.Helper()
	e.Signal(host, syscall.SIGTERM)
	if err := e.Ended(host); err != nil {
		e.T.Fatal(err)
	}
}

func (e estate) read(host, name string) string {
	e.T.Helper()
	text, err := os.ReadFile(filepath.Join(e.Dirs[host], name))
	if err != nil {
		e.T.Fatal(err)
	}
	return string(text)
}

func (e estate) write(host, name, text string) { e.Put(filepath.Join(e.Dirs[host], name), text) }

func (e estate) edit(lb string, change func(conf string) string) {
	e.write(lb, "tandem.toml", change(e.read(lb, "tandem.toml")))
}

func (e estate) apply(lb string, change func(conf string) string) {
	e.T.Helper()
	e.edit(lb, change)
	e.Run(lb, "is in effect", "apply")
}

// byLoad matches empty lines of the status, and those that depend on how busy the machine and the clients are.
var byLoad = regexp.MustCompile(`(?m)^(.*(short of processor time|reconnecting clients).*)?\n`)

// untilClean waits until the status has no trouble and promises a lossless takeover, and returns it.
func (e estate) untilClean(lb string) (out string) {
	e.T.Helper()
	e.Until("the status of "+lb+" is clean", func() (bool, string) {
		said, err := e.Tandem(lb, "status")
		out = byLoad.ReplaceAllString(said, "")
		return strings.Contains(out, "without loss") && !regexp.MustCompile(`(?i)trouble:|note:|not tested`).MatchString(out), fmt.Sprint(out, err)
	})
	return out
}

// replaceBalancer follows docs/operate/machines.md. The commands run on the balancer that stays.
func (e estate) replaceBalancer(old, next, stays string) {
	e.T.Helper()
	e.enroll(stays, next, "--invite")
	e.boot(next)
	e.untilClean(next)
	e.Refused(stays, "still runs", "dismiss", old)
	e.stop(old)
	e.Power(old, false)
	e.apply(stays, func(conf string) string { return withJoin(conf, stays, next) })
	e.UntilStatusSays(next, "tandem dismiss "+old)
	e.Run(stays, "the balancer "+old+" is dismissed\n", "dismiss", old)
	if out := e.untilClean(next); regexp.MustCompile(`(?m)^\s*` + old + `\b`).MatchString(out) {
		e.T.Errorf("%s is still listed:\n%s", old, out)
	}
}

var secretLine = regexp.MustCompile(`(?m)^[A-Za-z0-9+/]+=*$`)

// newKey makes a key file on a host, and returns its path and its key.
func (e estate) newKey(host, name string) (path, secret string) {
	path = filepath.Join(ownEtc, name)
	e.Run(host, "", "keygen", path)
	return path, secretLine.FindString(e.read(host, name))
}

// replaceGossipKey follows docs/operate/security.md.
func (e estate) replaceGossipKey(lbs, apps []string) {
	e.T.Helper()
	fingerprint := regexp.MustCompile(`\b[0-9a-f]{8,}\b`)
	old := fingerprint.FindString(e.Run(lbs[0], "", "keys", "list"))
	path, secret := e.newKey(lbs[0], "new.key")
	next := fingerprint.FindString(strings.ReplaceAll(e.Run(lbs[0], "", "keys", "add", path), old, ""))
	e.Run(lbs[0], "", "keys", "use", next)
	e.restartAgent(apps[0], apps) // with the old key in its file
	e.Refused(lbs[0], "would get the old one", "init", "--dir", ownEtc, "--invite", "--app-port", "3000", "--wait", "1s")
	for _, host := range append(lbs, apps...) {
		e.write(host, "gossip.key", secretLine.ReplaceAllLiteralString(e.read(host, "gossip.key"), secret))
	}
	e.Run(lbs[0], "", "keys", "remove", old)
	e.Run(lbs[0], "is in effect", "apply")
}

// replaceBalancerKey follows docs/operate/security.md.
func (e estate) replaceBalancerKey(lb string, apps []string) {
	e.T.Helper()
	old := secretLine.FindString(e.read(lb, "balancer.key"))
	_, next := e.newKey(lb, "next.key")
	for _, keys := range [][]string{{old, next}, {next, old}, {next}} {
		e.write(lb, "balancer.key", strings.Join(keys, "\n")+"\n")
		if keys[0] == next {
			gossip := secretLine.FindString(e.read(lb, "gossip.key")) + "\n" + e.Run(lb, "balancer", "keygen", "--public", ownEtc+"/balancer.key")
			e.write(lb, "gossip.key", gossip)
			for _, app := range apps {
				e.write(app, "gossip.key", gossip)
				e.restartAgent(app, apps)
			}
		}
		e.Run(lb, "is in effect", "apply")
	}
}

func (e estate) restartAgent(host string, apps []string) {
	e.T.Helper()
	e.stop(host)
	e.startAgent(host)
	e.UntilServedBy(apps...)
}

func TestARollbackBringsNoRetiredPublicLineBack(t *testing.T) {
	rig.Tagged(t, rig.Short)
	e := newEstate(t)
	present := e.read("lb1", "gossip.key")
	retired, _ := e.newKey("lb1", "retired.key")
	e.write("lb1", "gossip.key", present+e.Run("lb1", "balancer", "keygen", "--public", retired))
	e.untilClean("lb1")
	e.apply("lb1", func(conf string) string { return conf + rig.PlainWeb(81) })
	e.write("lb1", "gossip.key", present)
	e.Run("lb1", "is in effect", "rollback")
	for _, lb := range rig.Balancers {
		if e.read(lb, "gossip.key") != present {
			t.Errorf("%s has the retired line again", lb)
		}
	}
}

func TestEveryPartOfASiteIsReplacedUnderLoad(t *testing.T) {
	e := newEstate(t)
	e.addApp("lb1", "web2")
	e.UntilServedBy("web1", "web2")
	firstDay := e.untilClean(e.UntilOwnedBy(""))

	before := e.Load(func() {
		e.replaceBalancer("lb1", "lb3", "lb2")
		e.replaceBalancer("lb2", "lb4", "lb3")
		e.apply("lb3", func(conf string) string { return conf + rig.SecondVIP })
	})
	e.Target = nextVIP
	after := e.Load(func() {
		e.apply("lb4", func(conf string) string { return withNextVIP(strings.TrimSuffix(conf, rig.SecondVIP)) })
		e.restartAgent("web1", []string{"web1", "web2"}) // no address in its file exists any more
		apps := []string{"web3", "web4"}
		for _, app := range apps {
			e.addApp("lb4", app)
		}
		e.UntilServedBy("web1", "web2", "web3", "web4")
		e.stop("web1")
		e.stop("web2")
		e.replaceGossipKey([]string{"lb3", "lb4"}, apps)
		e.replaceBalancerKey("lb3", apps)
	})
	if before.Failed+after.Failed > 0 {
		t.Errorf("%d of %d requests have failed", before.Failed+after.Failed, before.Requests+after.Requests)
	}
	for _, lb := range []string{"lb3", "lb4"} {
		out := e.untilClean(lb)
		if strings.Count(out, "\n") > strings.Count(firstDay, "\n") || regexp.MustCompile(`(lb|web)[12]`).MatchString(out) {
			t.Errorf("%s says\n%s\nand on the first day the status was\n%s", lb, out, firstDay)
		}
	}
}
