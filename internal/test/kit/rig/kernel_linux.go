package rig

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

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with a host's kernel: its addresses, routes and rules.

// Nft gives rules, or a command such as "flush ruleset", to a host's firewall.
func (s *Site) Nft(host, rules string) {
	s.T.Helper()
	path, err := exec.LookPath("nft")
	if err != nil {
		testenv.Missing(s.T, "nft: apt-get install nftables")
	}
	var out bytes.Buffer
	err = s.Hosts[host].Do(func() error {
		cmd := exec.Command(path, "-f", "-")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(rules), &out, &out
		return cmd.Run()
	})
	if err != nil {
		s.T.Fatalf("nft in %s: %v: %s", host, err, out.String())
	}
}

// RunNft runs a query with nft in a host, and returns the output.
func (s *Site) RunNft(lb string, args ...string) string {
	s.T.Helper()
	var out bytes.Buffer
	p, err := s.Hosts[lb].Start(lab.Command{Path: RequireProgram(s.T, "/usr/sbin/nft", "nftables"), Args: args, Stdout: &out, Stderr: &out})
	s.Must(err)
	if err := p.Wait(); err != nil {
		s.T.Fatalf("nft %v: %v: %s", args, err, &out)
	}
	return out.String()
}

// IP runs the ip command of iproute2 in a host.
func (s *Site) IP(host, args string) {
	s.T.Helper()
	s.Command(host, RequireProgram(s.T, "ip", "iproute2"), strings.Fields(args)...)
}

// Shell is a condition: a script succeeds in a host.
func (s *Site) Shell(host, script string) (ok bool, output string) {
	s.T.Helper()
	var out bytes.Buffer
	p, err := s.Hosts[host].Start(lab.Command{Path: "/bin/sh", Args: []string{"-ec", script}, Stdout: &out, Stderr: &out})
	s.Must(err)
	return p.Wait() == nil, out.String()
}

// NetSysctl reads a setting of a host, after it has written the value if there is one.
func (s *Site) NetSysctl(host, name string, value ...string) (is string) {
	s.T.Helper()
	s.Must(s.Hosts[host].Do(func() error {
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

// Tables returns the lines of 'nft list tables', without twins.
func (s *Site) Tables(lb string) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(s.RunNft(lb, "list", "tables"))), func(line string) bool {
		return strings.HasSuffix(line, "-owned\n")
	}), "")
}

// UntilForwardTable waits until a balancer has another forward table than old, and returns its name.
func (s *Site) UntilForwardTable(lb, old string) (name string) {
	s.T.Helper()
	s.Until(lb+" has a forward table", func() (bool, string) {
		name = regexp.MustCompile("tandem_fwd_[0-9a-f]{8}_[0-9a-f]{8}").FindString(s.RunNft(lb, "list", "tables"))
		return name != "" && name != old, name
	})
	return name
}

// UntilClean waits until nothing is left over on a balancer's host. It may have only the forward
// table that a backup keeps in case the active vanishes, the VIP only if it is active, and one
// process of each kind.
func (s *Site) UntilClean(lb string) {
	s.T.Helper()
	s.Until("nothing is left behind in "+lb, func() (bool, string) {
		active, standby := strings.HasPrefix(s.States(lb), "active"), 0
		if !active {
			standby = 1
		}
		if tables := s.Tables(lb); strings.Count(tables, "tandem_fwd_") > standby {
			return false, fmt.Sprintf("active: %v, and the tables are %s", active, tables)
		}
		addrs, err := s.Hosts[lb].Addrs()
		if err != nil {
			return false, err.Error()
		}
		held := false
		for _, a := range addrs {
			held = held || a.Addr() == VIP
		}
		if held != active {
			return false, fmt.Sprintf("active: %v, and the addresses are %v", active, addrs)
		}
		kinds := s.KindsOf(lb)
		return slices.Equal(kinds, []string{"control", "lb", "proxy"}), fmt.Sprint(kinds)
	})
}

// UntilRoutes waits until Tandem's routes in a host are exactly those that contain these texts.
func (s *Site) UntilRoutes(host string, want ...string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s has the routes %q", host, want), func() (bool, string) {
		has := s.IPSays(host, "route show table all proto 79")
		return strings.Count(has, "\n") == len(want) && !slices.ContainsFunc(want, func(r string) bool { return !strings.Contains(has, r) }), has
	})
}

// Addresses adds more addresses to the client's host.
func (s *Site) Addresses(format string, bits int) (all []netip.Addr) {
	s.T.Helper()
	for i := range 16 {
		a := netip.MustParseAddr(fmt.Sprintf(format, 101+i))
		s.IP("client", fmt.Sprintf("addr add %v/%d dev eth0", a, bits))
		all = append(all, a)
	}
	return all
}

// Holds reports whether a host has the VIP on its interface.
func (s *Site) Holds(lb string) bool {
	s.T.Helper()
	addrs, err := s.Hosts[lb].Addrs()
	if err != nil {
		s.T.Fatal(err)
	}
	return slices.ContainsFunc(addrs, func(a netip.Prefix) bool { return a.Addr() == VIP })
}

// Between calls do for each link between one of these hosts and one of those.
func (s *Site) Between(these, those []string, do func(a, b *lab.Host) error) {
	s.T.Helper()
	for _, a := range these {
		for _, b := range those {
			if err := do(s.Hosts[a], s.Hosts[b]); err != nil {
				s.T.Fatal(err)
			}
		}
	}
}

// Blip takes the port of a host down for a while, as when a switch computes its spanning tree.
func (s *Site) Blip(host string, d time.Duration) {
	s.T.Helper()
	if err := s.Hosts[host].PortDown(); err != nil {
		s.T.Fatal(err)
	}
	time.Sleep(d)
	if err := s.Hosts[host].PortUp(); err != nil {
		s.T.Fatal(err)
	}
}

// Wall replaces a host's firewall by one chain at a hook.
func (s *Site) Wall(host, hook, rules string) {
	s.T.Helper()
	s.Nft(host, fmt.Sprintf("add table inet wall; delete table inet wall; table inet wall { chain c { type filter hook %s; %s\n }; }", hook, rules))
}

// Entries returns the translated entries in a balancer's kernel.
func (s *Site) Entries(lb string) (all []conntrack.Entry) {
	s.T.Helper()
	s.Must(s.Hosts[lb].Do(func() error {
		table, err := conntrack.Open()
		if err != nil {
			return err
		}
		defer table.Close()
		return table.List(func(e conntrack.Entry) { all = append(all, e) })
	}))
	return all
}

// IPSays returns what the ip command prints in a host.
func (s *Site) IPSays(host, args string) string {
	s.T.Helper()
	var out bytes.Buffer
	p, err := s.Hosts[host].Start(lab.Command{Path: RequireProgram(s.T, "ip", "iproute2"), Args: strings.Fields(args), Stdout: &out, Stderr: &out})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		s.T.Fatalf("ip %s in %s: %v: %s", args, host, err, &out)
	}
	return out.String()
}

// AtInput is the hook of a firewall that filters what a host receives.
const AtInput = "input priority 0"
