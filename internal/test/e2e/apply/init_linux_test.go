package apply

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Two machines that have only the program become a pair. The first one finds a free address and makes the keys. The
// second one gets all of it in one line.
func TestTwoCommandsMakeAPair(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	first, second := t.TempDir(), t.TempDir()
	comment := "# as the package brings it\n"
	if err := os.WriteFile(filepath.Join(first, "tandem.toml"), []byte(comment), 0o644); err != nil {
		t.Fatal(err)
	}
	// 192.168.42.254 is taken.
	s.Command("web3", "/sbin/ip", "address", "add", "192.168.42.254/24", "dev", "eth0")
	line := ""
	// invite runs init on lb1, and types the line that it prints on another host.
	invite := func(on, dir string, more ...string) (said string) {
		t.Helper()
		s.Start("lb1", append([]string{"init", "--dir", first}, more...)...)
		s.Until("init prints a line for another machine", func() (bool, string) {
			said := s.Logs["lb1"].String()
			all := regexp.MustCompile(`echo tandem-\S+ \| sudo tandem init --join`).FindAllString(said, -1)
			if len(all) == 0 || all[len(all)-1] == line {
				return false, said
			}
			line = all[len(all)-1]
			return true, said
		})
		s.Command(on, "/bin/sh", "-c", strings.Replace(line, "sudo tandem", os.Getenv(rig.BinaryVar), 1)+" --dir "+dir)
		if err := s.Ended("lb1"); err != nil {
			t.Fatal(err)
		}
		return s.Logs["lb1"].String()
	}
	const others = "so that all of them know the new one"
	if said := invite("lb2", second); strings.Contains(said, others) {
		t.Errorf("with one other balancer it says %s", said)
	}
	for _, name := range []string{"tandem.toml", "gossip.key", "balancer.key"} {
		a, errA := os.ReadFile(filepath.Join(first, name))
		b, errB := os.ReadFile(filepath.Join(second, name))
		if errA != nil || errB != nil || strings.ReplaceAll(string(a), first, second) != string(b) {
			t.Errorf("%s differs: %v, %v\n%s\n%s", name, errA, errB, a, b)
		}
		if name == "tandem.toml" && (strings.Contains(string(a), comment) || !strings.Contains(string(a), `join              = ["192.168.42.11", "192.168.42.12"]`) || !strings.Contains(string(a), `address = "192.168.42.253"`)) {
			t.Errorf("the configuration is\n%s", a)
		}
	}
	if out, err := s.Tandem("lb1", "init", "--dir", first); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("a second time: %s, %v", out, err)
	}
	if said := invite("web1", t.TempDir(), "--invite"); !strings.Contains(said, others) {
		t.Errorf("after a third balancer it says %s", said)
	}

	s.Start("lb1", "lb", "--config", filepath.Join(first, "tandem.toml"))
	s.Start("lb2", "lb", "--config", filepath.Join(second, "tandem.toml"))
	s.Until("one is active and hears the other", func() (bool, string) {
		said := ""
		for _, lb := range []string{"lb1", "lb2"} {
			if st, err := s.Status(lb); err == nil && len(st.Groups) == 1 {
				said += fmt.Sprintf("%s %d;", st.Groups[0].State, len(st.Groups[0].Peers))
			}
		}
		return said == "active 1;backup 1;" || said == "backup 1;active 1;", said
	})

	// A further machine is made known to those that run.
	if said := invite("web2", t.TempDir(), "--invite"); !strings.Contains(said, "is in effect on lb1, lb2") || !strings.Contains(said, "waits at port 7948") {
		t.Errorf("while the pair runs it says %s", said)
	}
	if text, err := os.ReadFile(filepath.Join(second, "tandem.toml")); err != nil || !strings.Contains(string(text), `"192.168.42.22"]`) {
		t.Errorf("the second balancer has %v\n%s", err, text)
	}
}

// Things that a new user may meet: several networks, an impossible address, and an expired token. Each time nothing
// is written, and the message says what to do.
func TestInitSaysWhatToDoWhenItCannot(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "office"}})
	if err := s.Hosts["lb1"].Attach("office", netip.MustParsePrefix("10.1.2.3/24")); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	run := func(host, command string) string {
		t.Helper()
		return typedInShell(s, host, strings.ReplaceAll(command, "tandem init", os.Getenv(rig.BinaryVar)+" init --dir "+dir))
	}
	refused := func(host, command string, words ...string) {
		t.Helper()
		said := run(host, command)
		for _, w := range words {
			if !strings.Contains(said, w) {
				t.Errorf("%s says %q, and nothing of %q", command, said, w)
			}
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Fatalf("%s has written %v", command, left)
		}
	}
	refused("lb1", "tandem init --wait 0", "eth0 (192.168.42.0/24), eth1 (10.1.2.0/24)", "as in --interface eth0")
	refused("lb1", "tandem init --wait 0 --interface eth7", "no interface eth7")
	refused("lb2", "tandem init --wait 0 --vip 192.168.42.21", "another host answers", "free address")
	refused("lb2", "tandem init --wait 0 --vip 192.168.42.12", "this machine's own address", "free address")
	refused("lb2", "tandem init --wait 0 --vip 192.168.42.255", "no host can have")
	refused("lb2", "tandem init --wait 0 --vip 192.168.43.7", "not in 192.168.42.0/24")
	refused("lb2", "tandem init --wait 0 --vip 192.168.42.7/24", "write 192.168.42.7 alone")

	over := regexp.MustCompile(`tandem-\S+`).FindString(run("lb2", "tandem init --wait 1s"))
	dir = t.TempDir()
	refused("lb1", "echo "+over+" | tandem init --join", "192.168.42.12 does not wait", "tandem init --invite")
	refused("lb1", "echo "+over[:40]+" | tandem init --join", "not a whole token")
	s.Start("lb2", "lb", "--vip", "192.168.42.42", "--listen", ":80", "--pool", "web") // it has the port by now
	s.UntilOwnedBy("lb2")
	refused("lb1", "echo "+over+" | tandem init --join", "192.168.42.12 does not wait", "tandem init --invite")
	if said := run("lb1", "tandem init --wait 0 --interface eth1"); !strings.Contains(said, "VIP 10.1.2.254 on eth1") {
		t.Errorf("with an interface it says %q", said)
	}
	dir = t.TempDir()
	if said := run("lb1", "tandem init --wait 1s --vip 10.1.2.42"); !strings.Contains(said, "VIP 10.1.2.42 on eth1") || !strings.Contains(said, "| sudo tandem init --join") {
		t.Errorf("with a VIP in one of its networks it says %q", said)
	}
}

// On VirtualBox's machines the default route leads to a NAT network, in which each machine is alone and has the same address.
func TestInitSaysHowToChooseAnotherNetwork(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "nat-lb1", "nat-lb2"}})
	for _, lb := range []string{"lb1", "lb2"} {
		s.Must(s.Hosts[lb].Attach("nat-"+lb, netip.MustParsePrefix("10.0.2.15/24")))
		s.Command(lb, "/sbin/ip", "route", "add", "default", "via", "10.0.2.2")
	}
	typed := func(host, line, want string) string {
		t.Helper()
		line = strings.NewReplacer("sudo tandem", os.Getenv(rig.BinaryVar), "sudo ", "").Replace(line)
		said := typedInShell(s, host, line)
		if !strings.Contains(said, want) {
			t.Fatalf("%s says nothing of %q:\n%s", line, want, said)
		}
		return said
	}
	first := " --dir " + t.TempDir()
	said := typed("lb1", "sudo tandem init --wait 1ms"+first, "eth1 (10.0.2.15/24) was chosen")
	t.Log(said)
	printed := func(pattern string) string { return regexp.MustCompile(pattern).FindString(said) }
	typed("lb2", printed(`echo tandem-.*`)+" --dir "+t.TempDir(), "10.0.2.15, which is this machine's own address")
	typed("lb1", "sudo tandem init --vip 192.168.42.42"+first, "start over, do this and repeat the command")

	again := typed("lb1", printed(`sudo rm .*`)+"; "+printed(`sudo tandem init --interface [^#]*`)+"--wait 0", "VIP 192.168.42.254 on eth0")
	alone := typed("web1", "sudo tandem init --wait 0 --dir "+t.TempDir(), "is written")
	if said := typed("lb2", "sudo tandem init --wait 0 --dir "+t.TempDir(), "choose again"); strings.Contains(said, "Ctrl-C") {
		t.Errorf("it does not wait, and asks for Ctrl-C:\n%s", said)
	}
	if strings.Contains(again+alone, "choose again") {
		t.Errorf("it offers a choice to a user who has chosen, or who has one network:\n%s%s", again, alone)
	}
}

// typedInShell returns what a command line prints on a host, whether it succeeds or not.
func typedInShell(s *rig.Site, host, line string) string {
	s.T.Helper()
	said := new(testsite.Tail)
	p, err := s.Hosts[host].Start(lab.Command{Path: "/bin/sh", Args: []string{"-c", line}, Stdout: said, Stderr: said})
	s.Must(err)
	_ = p.Wait() // its output tells how it ended
	return said.String()
}
