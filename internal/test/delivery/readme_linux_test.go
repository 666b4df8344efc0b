package delivery

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// yourDesk is a bare system where an ordinary user with Go has a clone.
func yourDesk(t *testing.T, name string) *desk {
	t.Helper()
	d := newDesk(t, name)
	d.user = "1000"
	clone(t, d.path("/home/you/in another place"))
	run(t, "", nil, "chown", "-R", "1000:1000", d.path("/home/you"))
	d.env = append(d.env, "HOME=/home/you")
	return d
}

// installPage has the steps for which the README only gives a link.
const installPage = "docs/start/install.md"

// The README's commands for people with Go and a clone. The demo counts failures and milliseconds, so no other test
// runs at the same time. Other programs may still keep the machine busy. The demo then says so, and this test ignores
// the demo's verdict. In .ci/run the demo also runs alone, and there the verdict counts.
func TestTheReadmesFirstMinuteIsWordForWord(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	d := yourDesk(t, "desk")
	line := commands(t, "README.md", "See it in a minute")[0]
	out, err := d.try("/home/you/in another place", line)
	if err != nil && !strings.Contains(fmt.Sprint(out, err), "This machine was busy") {
		t.Fatal(err)
	}
	if !strings.Contains(fmt.Sprint(out, err), "power-loss") {
		t.Errorf("this is not the full demo:\n%s", out)
	}
	t.Logf("%6v  in all", d.took.Round(10*time.Millisecond))
}

// The README's release must be identical to the tests' release, although another user makes it, in another folder, on
// another root file system.
func TestTheReadmesReleaseIsTheSame(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	first := theRelease(t)
	d := yourDesk(t, "bench")
	d.run("/home/you/in another place", commands(t, installPage, "Build and install")[0])
	t.Logf("%6v  in all", d.took.Round(10*time.Millisecond))

	entries, err := os.ReadDir(d.path("/home/you/in another place/dist"))
	if err != nil || len(entries) != 8 {
		t.Fatalf("%v, %v; want two binaries, four packages, SHA256SUMS and latest", entries, err)
	}
	for _, file := range []string{first.binary, first.deb, first.rpm} {
		a, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(d.path(filepath.Join("/home/you/in another place/dist", filepath.Base(file))))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(a, b) {
			t.Errorf("%s differs between two builds; diffoscope would say where", filepath.Base(file))
		}
		if bytes.Contains(b, []byte("in another place")) || bytes.Contains(a, []byte(theSource(t))) {
			t.Errorf("%s holds the path of the folder that it was built in", filepath.Base(file))
		}
	}
}

// The README's commands and those of installPage run as written, on bare systems: two balancers and a host with an
// app. An ordinary user with sudo types them. The first balancer has the package, and the other two the binary alone.
func TestTheReadmeIsWordForWord(t *testing.T) {
	asked(t)
	t.Parallel()
	r := theRelease(t)
	wire := newSegment(t)
	machines := map[string]*machine{}
	for _, name := range []string{"lb1", "lb2", "web1"} {
		m := newMachine(t, name)
		for _, file := range []string{"latest/tandem_linux_amd64", "latest/tandem_amd64.deb"} {
			m.put(filepath.Join(r.dir, file), filepath.Join("/home/you/dist", file), 0o644)
		}
		m.write("/usr/local/bin/node", "#!/bin/sh\nexec tandem webapp --listen :3000\n", 0o755) // stands for the user's app
		m.powerOn()
		machines[name] = m
	}
	for name, address := range map[string]string{"lb1": "192.168.42.11", "lb2": "192.168.42.12", "web1": "192.168.42.21"} {
		machines[name].untilBooted()
		wire.plug(machines[name], address)
		machines[name].run("useradd --uid 1000 you && chown -R you: /home/you && echo 'you ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/you")
	}
	lb1, lb2, web1 := machines["lb1"], machines["lb2"], machines["web1"]
	began := time.Now()
	for _, line := range commands(t, installPage, "Build and install")[1:] {
		switch {
		case strings.Contains(line, "apt-get"):
			lb1.typed(line)
		case strings.Contains(line, "/usr/bin/tandem"):
			lb2.typed(line)
			web1.typed(line)
		}
	}
	endApp := web1.background("node server.js")
	for _, line := range commands(t, "README.md", "Run it") {
		line, _, _ = strings.Cut(line, " #") // the comment says where to type it
		switch {
		case strings.Contains(line, "--app-port"):
			lb1.invite(line, web1)
			web1.want("ls /etc/tandem; stat -c '%a %U %G' /etc/tandem/gossip.key", "agent.toml\ngossip.key\n640 root tandem-agent")
		case strings.Contains(line, "tandem init"):
			lb1.invite(line, lb2)
		case strings.Contains(line, "tandem-agent"):
			web1.typed(line)
		default:
			lb1.typed(line)
			if strings.Contains(line, "systemctl") {
				lb1.untilActive()
				t.Logf("%6v  from nothing to active", time.Since(began).Round(10*time.Millisecond))
			}
			lb2.typed(line)
		}
	}
	web1.untilServed()
	lb1.run("tandem check | grep '^/etc/tandem/tandem.toml is good'")
	web1.run("tandem check | grep '^/etc/tandem/agent.toml is good'")
	lb1.write("/etc/tandem/tandem.toml", documentedFile(t), 0o644)
	lb1.until("both balancers would take the file", func() (bool, string) {
		out, err := lb1.try("tandem apply --dry-run 2>&1")
		return err == nil && strings.Contains(out, "lb2"), out
	})
	for _, line := range commands(t, installPage, "Configure the pair") {
		lb1.typed(line)
	}
	lb2.want("cat /etc/tandem/tandem.toml", strings.TrimSpace(documentedFile(t)))
	for _, line := range commands(t, "README.md", "Operate it") {
		lb1.typed(line)
	}
	web1.run("systemctl stop tandem-agent")
	for _, m := range []*machine{lb1, lb2} {
		m.run("systemctl stop tandem")
	}

	// Without arguments, both daemons find the files of tandem init.
	endBalancer, endAgent := lb1.background("sudo tandem lb"), web1.background("sudo tandem agent")
	web1.untilServed()
	endAgent()
	endBalancer()
	endApp()

	for _, line := range commands(t, installPage, "Try it without keys") {
		if strings.HasPrefix(line, "sudo tandem lb ") {
			defer lb1.background(line)()
			defer lb2.background(line)()
		} else {
			defer web1.background(line)()
		}
	}
	web1.untilServed()
	t.Logf("%6v  in all", time.Since(began).Round(10*time.Millisecond))
}

// documentedFile returns the configuration file in installPage.
func documentedFile(t *testing.T) string {
	t.Helper()
	page, err := doctest.Read("../../../" + installPage)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range page.Blocks {
		if b.TOML() {
			return b.Text()
		}
	}
	t.Fatal("there is no configuration in " + installPage)
	return ""
}

// invite types a line that waits for another machine, and types there the command that it prints.
func (m *machine) invite(line string, guest *machine) {
	m.t.Helper()
	m.typed("exec > init.out 2>&1; { " + line + " && echo has-ended; } &")
	untilPrinted := func(text string) (found string) {
		m.until("init has printed "+text, func() (bool, string) {
			out, err := m.try("grep '" + text + "' /home/you/init.out || { cat /home/you/init.out; false; }")
			found = out
			return err == nil, out
		})
		return found
	}
	guest.typed(untilPrinted("| sudo tandem init --join"))
	untilPrinted("has-ended")
}

// asYou returns a script that runs a line as the ordinary user, in that user's home.
func asYou(line string) string {
	return "cd /home/you && exec setpriv --reuid=you --regid=you --clear-groups --reset-env sh -ec '" + strings.ReplaceAll(line, "'", `'\''`) + "'"
}

// typed runs a line as the ordinary user, and logs its duration.
func (m *machine) typed(line string) {
	m.t.Helper()
	began := time.Now()
	m.run(asYou(line))
	m.t.Logf("%6v  %s# %s", time.Since(began).Round(10*time.Millisecond), m.name, line)
}

// background runs a line until end is called, which ends it as Ctrl-C does.
func (m *machine) background(line string) (end func()) {
	m.t.Helper()
	c := exec.Command("nsenter", "-t", m.pid(), "-m", "-u", "-i", "-n", "-p", "-r", "-w", "sh", "-c", asYou("exec "+line))
	var said bytes.Buffer
	c.Stdout, c.Stderr = &said, &said
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := c.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.t.Logf("        %s# %s", m.name, line)
	return func() {
		m.t.Helper()
		for child := range strings.FieldsSeq(childrenOf(c.Process.Pid)) { // nsenter does not forward signals
			if pid, err := strconv.Atoi(child); err == nil {
				syscall.Kill(pid, syscall.SIGINT)
			}
		}
		if err := c.Wait(); err != nil {
			m.t.Errorf("%s: %s: %v\n%s", m.name, line, err, said.String())
		}
	}
}

// untilServed waits until the VIP answers.
func (m *machine) untilServed() {
	m.t.Helper()
	m.until("the VIP serves", func() (bool, string) {
		out, err := m.try("curl -sf -m 1 http://192.168.42.42/")
		return err == nil, out
	})
}

// A desk is a furnished system that commands enter without booting it, as if somebody had logged in there. It uses this
// machine's network, and its Go with the build cache.
type desk struct {
	t     *testing.T
	root  string
	binds []string // files and folders of this machine that the desk has under the same names
	env   []string
	user  string // of the command, as a number
	took  time.Duration
}

// enter changes the root of a mount namespace. It does not use chroot, because user namespaces cannot be created in a
// chroot.
const enter = `set -e; cd "$ROOT"; mount -t proc proc proc; mount -t sysfs sys sys; mount --rbind /dev dev
for bind in $BINDS; do
	if [ -d "$bind" ]; then mkdir -p ".$bind"; else mkdir -p ".${bind%/*}"; : > ".$bind"; fi
	mount --rbind "$bind" ".$bind"
done
cp /etc/resolv.conf /etc/hosts etc/; chmod 711 root
pivot_root . mnt; cd "$FOLDER"; umount -l /mnt
exec setpriv --reuid="$AS" --regid="$AS" --clear-groups bash -euo pipefail -c 'sudo() { "$@"; }; '"$COMMAND"`

func newDesk(t *testing.T, name string, binds ...string) *desk {
	t.Helper()
	d := &desk{t: t, root: overlay(t, name, furnishedSystem(t)), user: "0"}
	goEnv := strings.Fields(run(t, "", nil, "go", "env", "GOROOT", "GOMODCACHE", "GOCACHE"))
	d.binds = append(binds, goEnv[0], goEnv[1])
	d.env = []string{
		"HOME=/root", "PATH=" + goEnv[0] + "/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C.UTF-8",
		"GOMODCACHE=" + goEnv[1], "GOCACHE=" + d.cache(goEnv[2]),
		"GOFLAGS=" + strings.TrimSpace(run(t, "", nil, "go", "env", "GOFLAGS")), "CGO_ENABLED=0", // the desk has no C compiler
		"GOPROXY=off", "GOTOOLCHAIN=local",
	}
	return d
}

// cache mounts an empty, writable layer over this machine's build cache, for the desk's user.
func (d *desk) cache(of string) string {
	d.t.Helper()
	const place = "/var/cache/go-build"
	dir := d.root + ".cache"
	// The permissions of the folders in the upper layer count.
	run(d.t, "", nil, "sh", "-ec", `mkdir -p "$1/upper" "$1/work" "$2"; cd "$1/upper"; chmod 777 .
for a in 0 1 2 3 4 5 6 7 8 9 a b c d e f; do for b in 0 1 2 3 4 5 6 7 8 9 a b c d e f; do mkdir -m 777 $a$b; done; done
mount -t overlay -o "lowerdir=$3,upperdir=$1/upper,workdir=$1/work" go-build "$2"`, "sh", dir, d.root+place, of)
	return place
}

// run runs a command in a folder of the desk, and logs its duration. sudo has nothing to do there.
func (d *desk) run(folder, command string) string {
	d.t.Helper()
	out, err := d.try(folder, command)
	if err != nil {
		d.t.Fatal(err)
	}
	return out
}

func (d *desk) try(folder, line string) (string, error) {
	began := time.Now()
	env := append([]string{"ROOT=" + d.root, "BINDS=" + strings.Join(d.binds, " "), "FOLDER=" + folder, "AS=" + d.user, "COMMAND=" + line}, d.env...)
	out, err := command("", env, "unshare", "--mount", "sh", "-c", enter)
	d.took += time.Since(began)
	d.t.Logf("%6v  %s", time.Since(began).Round(10*time.Millisecond), line)
	return out, err
}

// path returns the path on this host of a file on the desk.
func (d *desk) path(name string) string { return filepath.Join(d.root, name) }

// commands returns the command lines in a document's blocks under a heading. A line that ends with a backslash includes
// the next one.
func commands(t *testing.T, file, under string) (lines []string) {
	t.Helper()
	doc, err := doctest.Read(filepath.Join("../../..", file))
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range doc.Blocks {
		if b.Under != under || b.TOML() {
			continue
		}
		for l := range strings.SplitSeq(strings.ReplaceAll(b.Text(), "\\\n", " "), "\n") {
			if strings.TrimSpace(l) != "" {
				lines = append(lines, l)
			}
		}
	}
	if len(lines) == 0 {
		t.Fatalf("%s has no commands under %q; was it renamed?", file, under)
	}
	return lines
}

// clone clones the repository's files into a new folder.
func clone(t *testing.T, folder string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(folder), 0o755); err != nil {
		t.Fatal(err)
	}
	run(t, "", nil, "git", "clone", "-q", theSource(t), folder)
}

// asks starts a client on the machine. It requests the VIP 30 times a second, each time on a new connection. The client
// is a single program, because one process for each request would take a third of a processor.
func (m *machine) asks() {
	m.t.Helper()
	m.run(`: > /tmp/answers; systemd-run -q sh -c 'exec stdbuf -oL curl -s -o /dev/null -m 5 --rate 30/s -H "Connection: close" -w "%{http_code}\n" "http://192.168.42.42/?[1-1000000]" > /tmp/answers'`)
	m.answers()
}

// answers returns the statuses that the client has got so far, with 000 for no answer. It includes the request that is
// running now, so that a request that hangs now is not missed.
func (m *machine) answers() []string {
	m.t.Helper()
	read := func() []string { return strings.Fields(m.run("cat /tmp/answers")) }
	before, all := len(read()), []string(nil)
	m.until("its client has an answer", func() (bool, string) { all = read(); return len(all) > before, "" })
	return all[:before+1]
}

func failures(answers []string) (n int) {
	for _, status := range answers {
		if status != "200" {
			n++
		}
	}
	return n
}
