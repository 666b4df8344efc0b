package e2e

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with a host's kernel: its addresses, routes and rules.

// nft gives rules, or a command such as "flush ruleset", to a host's firewall.
func (s *site) nft(host, rules string) {
	s.t.Helper()
	path, err := exec.LookPath("nft")
	if err != nil {
		testenv.Missing(s.t, "nft: apt-get install nftables")
	}
	var out bytes.Buffer
	err = s.hosts[host].Do(func() error {
		cmd := exec.Command(path, "-f", "-")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(rules), &out, &out
		return cmd.Run()
	})
	if err != nil {
		s.t.Fatalf("nft in %s: %v: %s", host, err, out.String())
	}
}

// runNft runs a query with nft in a host, and returns the output.
func (s *site) runNft(lb string, args ...string) string {
	s.t.Helper()
	var out bytes.Buffer
	p, err := s.hosts[lb].Start(lab.Command{Path: requireProgram(s.t, "/usr/sbin/nft", "nftables"), Args: args, Stdout: &out, Stderr: &out})
	s.must(err)
	if err := p.Wait(); err != nil {
		s.t.Fatalf("nft %v: %v: %s", args, err, &out)
	}
	return out.String()
}

// ip runs the ip command of iproute2 in a host.
func (s *site) ip(host, args string) {
	s.t.Helper()
	s.command(host, requireProgram(s.t, "ip", "iproute2"), strings.Fields(args)...)
}

// shell is a condition: a script succeeds in a host.
func (s *site) shell(host, script string) (ok bool, output string) {
	s.t.Helper()
	var out bytes.Buffer
	p, err := s.hosts[host].Start(lab.Command{Path: "/bin/sh", Args: []string{"-ec", script}, Stdout: &out, Stderr: &out})
	s.must(err)
	return p.Wait() == nil, out.String()
}

// netSysctl reads a setting of a host, after it has written the value if there is one.
func (s *site) netSysctl(host, name string, value ...string) (is string) {
	s.t.Helper()
	s.must(s.hosts[host].Do(func() error {
		for _, v := range value {
			if err := os.WriteFile("/proc/sys/net/"+name, []byte(v), 0); err != nil {
				return err
			}
		}
		text, err := os.ReadFile("/proc/sys/net/" + name)
		is = strings.TrimSpace(string(text))
		return err
	}))
	return is
}

// tables returns the lines of 'nft list tables', without twins.
func (s *site) tables(lb string) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(s.runNft(lb, "list", "tables"))), func(line string) bool {
		return strings.HasSuffix(line, "-owned\n")
	}), "")
}

// untilForwardTable waits until a balancer has another forward table than old, and returns its name.
func (s *site) untilForwardTable(lb, old string) (name string) {
	s.t.Helper()
	s.until(lb+" has a forward table", func() (bool, string) {
		name = regexp.MustCompile("tandem_fwd_[0-9a-f]{8}_[0-9a-f]{8}").FindString(s.runNft(lb, "list", "tables"))
		return name != "" && name != old, name
	})
	return name
}

// untilClean waits until nothing is left over on a balancer's host. It may have only the forward
// table that a backup keeps in case the active vanishes, the VIP only if it is active, and one
// process of each kind.
func (s *site) untilClean(lb string) {
	s.t.Helper()
	s.until("nothing is left behind in "+lb, func() (bool, string) {
		active, standby := strings.HasPrefix(s.states(lb), "active"), 0
		if !active {
			standby = 1
		}
		if tables := s.tables(lb); strings.Count(tables, "tandem_fwd_") > standby {
			return false, fmt.Sprintf("active: %v, and the tables are %s", active, tables)
		}
		addrs, err := s.hosts[lb].Addrs()
		if err != nil {
			return false, err.Error()
		}
		held := false
		for _, a := range addrs {
			held = held || a.Addr() == vip
		}
		if held != active {
			return false, fmt.Sprintf("active: %v, and the addresses are %v", active, addrs)
		}
		kinds := s.kindsOf(lb)
		return slices.Equal(kinds, []string{"control", "lb", "proxy"}), fmt.Sprint(kinds)
	})
}

// untilRoutes waits until Tandem's routes in a host are exactly those that contain these texts.
func (s *site) untilRoutes(host string, want ...string) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s has the routes %q", host, want), func() (bool, string) {
		has := ipSays(s, host, "route show table all proto 79")
		return strings.Count(has, "\n") == len(want) && !slices.ContainsFunc(want, func(r string) bool { return !strings.Contains(has, r) }), has
	})
}

// addresses adds more addresses to the client's host.
func (s *site) addresses(format string, bits int) (all []netip.Addr) {
	s.t.Helper()
	for i := range 16 {
		a := netip.MustParseAddr(fmt.Sprintf(format, 101+i))
		s.ip("client", fmt.Sprintf("addr add %v/%d dev eth0", a, bits))
		all = append(all, a)
	}
	return all
}

// holds reports whether a host has the VIP on its interface.
func (s *site) holds(lb string) bool {
	s.t.Helper()
	addrs, err := s.hosts[lb].Addrs()
	if err != nil {
		s.t.Fatal(err)
	}
	return slices.ContainsFunc(addrs, func(a netip.Prefix) bool { return a.Addr() == vip })
}

// between calls do for each link between one of these hosts and one of those.
func (s *site) between(these, those []string, do func(a, b *lab.Host) error) {
	s.t.Helper()
	for _, a := range these {
		for _, b := range those {
			if err := do(s.hosts[a], s.hosts[b]); err != nil {
				s.t.Fatal(err)
			}
		}
	}
}

// blip takes the port of a host down for a while, as when a switch computes its spanning tree.
func (s *site) blip(host string, d time.Duration) {
	s.t.Helper()
	if err := s.hosts[host].PortDown(); err != nil {
		s.t.Fatal(err)
	}
	time.Sleep(d)
	if err := s.hosts[host].PortUp(); err != nil {
		s.t.Fatal(err)
	}
}

// wall replaces a host's firewall by one chain at a hook.
func (s *site) wall(host, hook, rules string) {
	s.t.Helper()
	s.nft(host, fmt.Sprintf("add table inet wall; delete table inet wall; table inet wall { chain c { type filter hook %s; %s\n }; }", hook, rules))
}
