package election

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// A check fails from the start at one of two balancers. The other one gets the VIP and keeps it (E10).
func TestE10ANodeWhoseCheckFailsFromTheStartIsBackup(t *testing.T) {
	s := rig.NewSite(t)
	s.Conf = strings.ReplaceAll(rig.Tracked, `command = ["/bin/sh", "-c", "! test -e DIR/$TANDEM_NODE-is-unwell"]`,
		`command = ["/bin/sh", "-c", "test $TANDEM_NODE = lb1"]`+"\nweight = 255\nfall = 1")
	s.StartLB("lb2", "lb1")
	s.UntilOwnedBy("lb1")
	s.Stays("lb1", time.Second)
}

// setAddress replaces the IPv4 address of a host's first interface; 0.0.0.0 removes it.
func setAddress(s *rig.Site, host, addr string) {
	s.T.Helper()
	err := s.Hosts[host].Do(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		eth0, err := unix.NewIfreq("eth0")
		if err != nil {
			return err
		}
		if err := eth0.SetInet4Addr(netip.MustParseAddr(addr).AsSlice()); err != nil {
			return err
		}
		return unix.IoctlIfreq(fd, unix.SIOCSIFADDR, eth0)
	})
	if err != nil {
		s.T.Fatalf("%s: address %s: %v", host, addr, err)
	}
}

// The only balancer starts while a client, the only host that it hears, asks for the VIP all the time (E5).
func TestE5ABalancerAloneComesUpWhileAClientAsks(t *testing.T) {
	s := rig.NewSite(t)
	ctx, stop := context.WithCancel(t.Context())
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		for ctx.Err() == nil {
			if c, err := s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, 80)); err == nil {
				c.Close()
			}
		}
	}()
	defer func() { stop(); <-asked }()
	began := time.Now()
	s.StartLB("lb1")
	s.UntilOwnedBy("lb1")
	t.Logf("it has the VIP %v after its start", time.Since(began))
	if out := s.Logs["lb1"].String(); strings.Contains(out, "deaf") || strings.Contains(out, "back on the segment") {
		t.Error("it took itself for deaf, or cut off")
	}
}

// A DHCP client takes a backup's address away for half a second, and then sets another one for good (E12). The backup
// does not take the VIP. The two balancers hear each other under the new address, and the backup takes over when it
// must.
func TestE12ABackupThatLosesItsAddressTakesNothing(t *testing.T) {
	s, active := rig.NewPair(t)
	backup := rig.Other(active)
	for range 3 {
		setAddress(s, backup, "0.0.0.0")
		s.Stays(active, 500*time.Millisecond)
		setAddress(s, backup, fmt.Sprint("192.168.42.", rig.Numbers[backup]))
		s.Stays(active, 500*time.Millisecond)
	}
	setAddress(s, backup, fmt.Sprint("192.168.42.", rig.Numbers[backup]+40))
	for _, lb := range rig.Balancers {
		s.Until(lb+" hears the other one, and members know where it is", func() (bool, string) {
			st, err := s.Status(lb)
			if err != nil || len(st.Groups) == 0 || len(st.Groups[0].Peers) != 1 {
				return false, fmt.Sprint(err)
			}
			p := st.Groups[0].Peers[0]
			there := 0
			for _, m := range st.Members {
				if m.State == "alive" {
					there++
				}
			}
			return p.HeardAgo < time.Second && there == 4, fmt.Sprintf("%+v, members %+v", p, st.Members)
		})
	}
	s.Power(active, false)
	s.UntilOwnedBy(backup)
	s.UntilServedBy("web1", "web2")
}

// A node without an address of its own takes nothing, though it has the VIP of another group (E12). It gives that VIP up.
func TestE12AVIPIsNoAddressOfItsOwn(t *testing.T) {
	s := rig.NewTwoGroupSite(t)
	if out, err := s.Tandem("lb1", "handover", "--group", "b", "--to", "lb2"); err != nil {
		t.Fatal(out, err)
	}
	s.UntilStates("active backup", "backup active")
	setAddress(s, "lb2", "0.0.0.0")
	s.Stays("lb1", 2*time.Second)
	s.UntilStates("active active", "fault fault")
}

// A DHCP client gives a backup another address, and its interface gets another name. A planned move there and back
// still loses nothing.
func TestABackupWithAnotherAddressAndInterfaceTakesOverWithoutLoss(t *testing.T) {
	s, active := rig.NewPair(t)
	backup := rig.Other(active)
	setAddress(s, backup, fmt.Sprint("192.168.42.", rig.Numbers[backup]+40))
	s.IP(backup, "link set eth0 down")
	s.IP(backup, "link set eth0 name lan0")
	changed := time.Now() // no self-test succeeds before the interface is up again
	s.IP(backup, "link set lan0 up")
	for _, lb := range rig.Balancers {
		s.Until(lb+" has found that a handover loses nothing", func() (bool, string) {
			st, err := s.Status(lb)
			if err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) != 1 {
				return false, fmt.Sprintf("%+v, %v", st.Groups, err)
			}
			test := st.Groups[0].SelfTests[0]
			return test.Lossless && test.At.After(changed), fmt.Sprintf("%+v", test)
		})
	}
	for _, from := range []string{active, backup} {
		s.Move(from)
		s.UntilOwnedBy(rig.Other(from))
	}
}

// A DHCP server gives both balancers other addresses than those in the configuration. Their adverts tell gossip the
// new ones.
func TestBalancersMeetAgainWhenBothHaveOtherAddresses(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1") // without an app, through which the balancers would meet
	s.UntilOwnedBy("lb1")
	s.StartLB("lb2")
	s.UntilStates("active", "backup")
	for _, lb := range rig.Balancers {
		setAddress(s, lb, fmt.Sprint("192.168.42.", rig.Numbers[lb]+40))
	}
	for _, lb := range rig.Balancers {
		s.Until("gossip of "+lb+" knows the other one", func() (bool, string) {
			st, err := s.Status(lb)
			for _, m := range st.Members {
				if m.Name == rig.Other(lb) && m.State == "alive" && strings.HasPrefix(m.Addr, fmt.Sprint("192.168.42.", rig.Numbers[rig.Other(lb)]+40)) {
					return true, ""
				}
			}
			return false, fmt.Sprintf("%+v, %v", st.Members, err)
		})
	}
}

// An active that hears nothing, but whose adverts still arrive, gives the VIP up (E12).
func TestE12ADeafActiveGivesTheVIPUpSoon(t *testing.T) {
	s, active := rig.NewPair(t)
	cut := time.Now()
	if err := s.Hosts[active].Deafen(); err != nil {
		t.Fatal(err)
	}
	s.UntilOwnedBy(rig.Other(active))
	t.Logf("the VIP moved %v after the cut", time.Since(cut))
	if err := s.Hosts[active].Undeafen(); err != nil {
		t.Fatal(err)
	}
	s.Stays(rig.Other(active), time.Second)
}
