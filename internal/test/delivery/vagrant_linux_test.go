package delivery

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A planned machine is one machine of the Vagrantfile.
type planned struct {
	Name, Hostname string
	Addresses      []string
	Ports          map[int]string // the host's address and port, by the guest's port
	Steps          []struct {
		Kind, Source, Destination, Path string
		Args                            []string
	}
}

// vagrantTree returns a copy of the files that Vagrant reads, with the package in its place.
func vagrantTree(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	deb := theRelease(t).deb
	if err := os.CopyFS(filepath.Join(dir, "deploy"), os.DirFS("../../../deploy")); err != nil {
		t.Fatal(err)
	}
	run(t, "", nil, "cp", "../../../Vagrantfile", dir)
	run(t, "", nil, "install", "-D", deb, filepath.Join(dir, "dist", filepath.Base(deb)))
	return dir
}

// provision runs the Vagrantfile's provisioning steps on the machine, in order.
func (p planned) provision(tree string, m *machine) {
	m.t.Helper()
	for i, step := range p.Steps {
		source := step.Source
		if !filepath.IsAbs(source) {
			source = filepath.Join(tree, source)
		}
		switch step.Kind {
		case "file":
			run(m.t, "", nil, "cp", source, "/proc/"+m.pid()+"/root"+step.Destination)
		case "shell":
			run(m.t, "", nil, "cp", filepath.Join(tree, step.Path), "/proc/"+m.pid()+"/root/tmp/vagrant-shell")
			m.run("chmod +x /tmp/vagrant-shell && /tmp/vagrant-shell '" + strings.Join(step.Args, "' '") + "'")
		default:
			m.t.Fatalf("step %d of %s is %q, which this test does not know", i, p.Name, step.Kind)
		}
	}
}

// readPlan returns the machines of the Vagrantfile in a tree.
func readPlan(t *testing.T, tree string) (plan []planned) {
	t.Helper()
	need(t, "ruby", "ruby")
	if err := json.Unmarshal([]byte(run(t, "", nil, "ruby", "testdata/plan.rb", filepath.Join(tree, "Vagrantfile"))), &plan); err != nil {
		t.Fatal(err)
	}
	return plan
}

func TestTheVagrantfileForwardsPortsOnlyFromLocalhost(t *testing.T) {
	asked(t)
	t.Parallel()
	var got []string
	for _, p := range readPlan(t, vagrantTree(t)) {
		got = slices.AppendSeq(got, maps.Values(p.Ports))
	}
	if want := []string{"127.0.0.1:19361", "127.0.0.1:19362"}; !slices.Equal(got, want) {
		t.Errorf("the host listens on %v, want %v", got, want)
	}
}

func TestTheVagrantfileMakesASiteThatServes(t *testing.T) {
	asked(t)
	t.Parallel()
	tree := vagrantTree(t)
	plan := readPlan(t, tree)
	wire := newSegment(t)
	machines := map[string]*machine{}
	for _, p := range plan {
		machines[p.Name] = newFurnished(t, p.Name) // a box has ssh
		machines[p.Name].powerOn()
	}
	for _, p := range plan {
		m := machines[p.Name]
		m.untilBooted()
		wire.plug(m, p.Addresses[0])
	}
	for _, p := range plan {
		began := time.Now()
		p.provision(tree, machines[p.Name])
		t.Logf("%s provisioned in %v", p.Name, time.Since(began).Round(10*time.Millisecond))
	}

	client := machines["client"]
	seen := map[string]bool{}
	client.until("all three apps have answered at the VIP", func() (bool, string) {
		out, err := client.try("curl -sf -m 1 -D - -o /dev/null http://192.168.42.42/ | tr -d '\\r' | sed -n 's/^X-Served-By: //ip'")
		if err == nil {
			seen[strings.TrimSpace(out)] = true
		}
		return seen["web1"] && seen["web2"] && seen["web3"], out
	})
	active := map[bool]string{true: "lb1", false: "lb2"}
	isActive := func(name string) bool { return machines[name].state() == "active" }
	owner, other := active[isActive("lb1")], active[!isActive("lb1")]
	machines[owner].run("curl -sf -m 5 http://10.0.2.15:1936/ | grep -q Tandem") // Vagrant forwards this port

	// The active balancer loses power, and gets it back.
	machines[owner].powerOff()
	client.until("the client is served again", func() (bool, string) {
		out, err := client.try("curl -sf -m 1 http://192.168.42.42/")
		return err == nil, out
	})
	machines[other].untilActive() // its status says so a moment after the takeover
	machines[owner].boot()
	wire.plug(machines[owner], map[string]string{"lb1": "192.168.42.11", "lb2": "192.168.42.12"}[owner])
	machines[owner].untilIs("backup")

	// Provisioning can run again.
	for _, p := range plan {
		if p.Name == owner {
			p.provision(tree, machines[owner])
		}
	}
	client.run("curl -sf -m 5 http://192.168.42.42/")

	demonstrate(t, tree, client)
}

// vagrantStub stands in for 'vagrant ssh client -c COMMAND [-- -T]' as a person types it. Without -T, a terminal changes the
// line ends. CLIENT is the ID of that machine's process 1.
const vagrantStub = `#!/bin/bash
set -o pipefail
ends='s/$/\r/'
[[ ${*:5} != "-- -T" ]] || ends=
nsenter -t "$CLIENT" -m -u -i -n -p -r -w sh -lc "$4" | LC_ALL=C sed "$ends"
`

// demonstrate runs deploy/demo/failover.sh against the machines.
func demonstrate(t *testing.T, tree string, client *machine) {
	t.Helper()
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "vagrant"), []byte(vagrantStub), 0o755); err != nil {
		t.Fatal(err)
	}
	steps := strings.Fields(cmp.Or(os.Getenv(stepsVar), "disconnect"))
	env := []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "CLIENT=" + client.pid()}
	out := run(t, tree, env, filepath.Join(tree, "deploy/demo/failover.sh"), append([]string{"vagrant"}, steps...)...)
	checkDemonstration(t, tree, out, steps, "web3")
}

// checkDemonstration checks what deploy/demo/failover.sh has printed and written. app is a machine with an app.
func checkDemonstration(t *testing.T, tree, out string, steps []string, app string) {
	t.Helper()
	t.Log("\n" + out)
	if rows := failoverRow.FindAllStringSubmatch(out, -1); len(rows) != len(steps) || rows[0][2] == rows[0][3] || rows[0][6] == "0" {
		t.Errorf("the table has %q, want %d rows in which the active moves and somebody asks", rows, len(steps))
	}
	for file, want := range map[string]string{"vagrant-status": "running", "members": "lb1", "backends": "192.168.42.", "haproxy.cfg": "server ", "lb1.log": "tandem", app + ".log": "tandem"} {
		data, err := os.ReadFile(filepath.Join(tree, "logs", steps[0], file))
		if err != nil || !strings.Contains(string(data), want) {
			t.Errorf("logs/%s/%s has no %q (%v):\n%s", steps[0], file, want, err, data)
		}
	}
}

// stepsVar selects the steps of the demonstration. One step is enough for CI.
const stepsVar = "TANDEM_TEST_STEPS"

func TestVagrantAcceptsTheVagrantfile(t *testing.T) {
	asked(t)
	t.Parallel()
	need(t, "vagrant", "vagrant")
	tree := vagrantTree(t)
	env := []string{"VAGRANT_HOME=" + t.TempDir(), "VAGRANT_CHECKPOINT_DISABLE=1", "VAGRANT_NO_COLOR=1"}
	if out := run(t, tree, env, "vagrant", "validate", "--ignore-provider"); !strings.Contains(out, "validated successfully") {
		t.Errorf("vagrant says %q", out)
	}
}

// A managed site is Ansible's example: balancers and an app on Debian systems, and another system with Ansible, which
// reaches them by ssh.
type managed struct {
	t       *testing.T
	control *machine
	hosts   map[string]*machine
}

// ansibleConfig saves time. Otherwise Ansible looks for Python in each run, and for results 1,000 times a second.
const ansibleConfig = `[defaults]
nocolor = true
interpreter_python = /usr/bin/python3
internal_poll_interval = 0.02
[ssh_connection]
pipelining = true
ssh_args = -o ControlMaster=auto -o ControlPersist=120s
`

func newManaged(t *testing.T) *managed {
	t.Helper()
	g := &managed{t: t, hosts: map[string]*machine{}}
	wire := newSegment(t)
	g.control = newFurnished(t, "control")
	if err := os.CopyFS(g.control.path("/root/tandem/deploy/ansible"), os.DirFS("../../../deploy/ansible")); err != nil {
		t.Fatal(err)
	}
	g.control.put(theRelease(t).binary, "/usr/bin/tandem", 0o755)
	g.control.write("/root/.ansible.cfg", ansibleConfig, 0o644)
	addresses := map[string]string{"lb1": "192.168.42.11", "lb2": "192.168.42.12", "web1": "192.168.42.21"}
	for name := range addresses {
		g.hosts[name] = newFurnished(t, name)
		g.hosts[name].powerOn()
	}
	g.control.boot()
	wire.plug(g.control, "192.168.42.9")
	for name, address := range addresses {
		g.hosts[name].untilBooted()
		wire.plug(g.hosts[name], address)
	}
	return g
}

// bring copies a package to where a release would put it, and removes earlier ones.
func (g *managed) bring(deb, as string) {
	g.t.Helper()
	g.control.run("rm -rf /root/tandem/dist")
	g.control.put(deb, "/root/tandem/dist/"+as, 0o644)
}

var recap = regexp.MustCompile(`(?m)^(\w+) +: ok=\d+ +changed=(\d+) +unreachable=(\d+) +failed=(\d+) `)

// play runs the command from docs/start/install.md. It returns its output, and the number of changes on each host.
func (g *managed) play(also string) (out string, changed map[string]string) {
	g.t.Helper()
	line := commands(g.t, "docs/start/install.md", "With Ansible")[0]
	began := time.Now()
	out, err := g.control.try("cd /root/tandem && " + line + " --diff -v " + also)
	g.t.Logf("%6v  %s %s", time.Since(began).Round(10*time.Millisecond), line, also)
	changed = map[string]string{}
	for _, row := range recap.FindAllStringSubmatch(out, -1) {
		changed[row[1]] = row[2]
	}
	if err != nil {
		out += err.Error()
		return out, nil
	}
	return out, changed
}

func TestTheAnsibleRoleMakesKeepsAndUpgradesASite(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	g := newManaged(t)
	lb1, lb2, web1 := g.hosts["lb1"], g.hosts["lb2"], g.hosts["web1"]
	deb := theRelease(t).deb
	g.bring(older(t, deb), "tandem_1.2.2_amd64.deb")
	const inventory = " /root/tandem/deploy/ansible/hosts.yml"
	g.control.run("sed -i '/^ *apply /s/true/false/'" + inventory) // at first each balancer gets its file by itself
	first, changed := g.play("")
	if changed == nil {
		t.Fatal(first)
	}
	g.control.untilServed()
	g.secret(first)
	lb1.want("stat -c '%a %U %G' /etc/tandem/gossip.key /etc/tandem/balancer.key", "600 root root\n600 root root")
	web1.want("stat -c '%a %U %G' /etc/tandem/gossip.key; ls /etc/tandem/balancer.key 2>&1", "640 root tandem-agent\nls: cannot access '/etc/tandem/balancer.key': No such file or directory")
	web1.want("systemctl is-enabled tandem-agent; dpkg-query -W -f '${Version}' tandem", "enabled\n1.2.2")

	again, changed := g.play("")
	if len(changed) != 3 || changed["lb1"] != "0" || changed["lb2"] != "0" || changed["web1"] != "0" {
		t.Errorf("the second run has changed something: %v\n%s", changed, again)
	}

	// A wrong configuration is not installed, and a valid one is reloaded.
	pid := "systemctl show -P MainPID tandem"
	before := map[*machine]string{lb1: lb1.run(pid), lb2: lb2.run(pid)}
	if out, changed := g.play("--limit lb1 -e '" + `{"tandem_config": "[[vip]]\naddress = \"nonsense\"\n"}'`); changed != nil {
		t.Errorf("a wrong configuration was taken:\n%s", out)
	}
	lb1.want("grep -c nonsense /etc/tandem/tandem.toml", "0")
	g.control.run("sed -i 's|check = { http|policy = \"leastconn\"\\n          &|' /root/tandem/deploy/ansible/hosts.yml")
	reloaded, changed := g.play("--limit lb1")
	if changed["lb1"] != "2" { // two changes: the file, and the reload
		t.Errorf("want two changes, not %v:\n%s", changed, reloaded)
	}
	policy := `tandem status --json | grep -o '"policy": "[a-z]*"'`
	lb1.want(policy+"; "+pid, "\"policy\": \"leastconn\"\n"+strings.TrimSpace(before[lb1]))

	// Install a newer package, and on lb2 the other configuration as well. The backup comes first, and no request is
	// lost.
	active, backup := lb1, lb2
	if lb2.state() == "active" {
		active, backup = lb2, lb1
	}
	g.control.run("sed -i '/^ *apply /s/false/true/'" + inventory)
	g.bring(deb, filepath.Base(deb))
	g.control.asks()
	upgraded, changed := g.play("--limit balancers")
	if changed == nil {
		t.Fatal(upgraded)
	}
	if got := g.control.answers(); failures(got) > 0 {
		t.Errorf("the upgrade has lost %d of %d requests", failures(got), len(got))
	}
	for _, m := range []*machine{lb1, lb2} {
		m.want("dpkg-query -W -f '${Version}\n' tandem; "+policy, strings.TrimPrefix(tag, "v")+"\n\"policy\": \"leastconn\"")
		if m.run(pid) == before[m] {
			t.Errorf("%s was not restarted", m.name)
		}
	}
	if a, b := strings.Index(upgraded, "changed: ["+active.name+"]"), strings.Index(upgraded, "changed: ["+backup.name+"]"); a < b {
		t.Errorf("%s was active, and is not the last:\n%s", active.name, upgraded)
	}
	backup.untilActive() // it took over the VIP in a handover
	g.secret(upgraded)

	// With apply = true one host changes both. They restart for a new VIP, and systemd keeps their processes.
	before = map[*machine]string{lb1: lb1.run(pid), lb2: lb2.run(pid)}
	g.control.run(`sed -i 's|^\( *\)\[\[frontend|\1[[vip]]\n\1address = "192.168.42.43"\n&|'` + inventory)
	if out, changed := g.play("--limit balancers"); changed[active.name] != "1" || changed[backup.name] != "0" {
		t.Errorf("want one change on %s, not %v:\n%s", active.name, changed, out)
	}
	if got := g.control.answers(); failures(got) > 0 { // the client has gone on asking
		t.Errorf("the new VIP has cost %d of %d requests", failures(got), len(got))
	}
	for _, m := range []*machine{lb1, lb2} {
		m.want("tandem history | grep -c 192.168.42.43; systemctl is-active tandem; "+pid, "1\nactive\n"+strings.TrimSpace(before[m]))
	}
}

// secret checks that the output contains no key.
func (g *managed) secret(out string) {
	g.t.Helper()
	for _, name := range []string{"gossip.key", "balancer.key"} {
		for line := range strings.Lines(g.control.run("cat /root/tandem/deploy/ansible/keys/" + name)) {
			if line = strings.TrimSpace(line); line != "" && strings.Contains(out, line) {
				g.t.Errorf("a line of %s was printed", name)
			}
		}
	}
}
