package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/container"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
)

// wireTime is how long hosts may take to answer for an address that should be free.
const wireTime = 1200 * time.Millisecond

// Write creates the configuration and the keys.
func (s *Setup) Write(ctx context.Context) error {
	if err := s.checkUnused(ctx); err != nil {
		return err
	}
	if vip, err := netip.ParseAddr(s.VIP); err == nil && vip.Is6() {
		return fmt.Errorf("--vip %s: this command sets up only IPv4; %s", vip, doctor.IPv6ByHand)
	}
	s.Interface = cmp.Or(s.Interface, interfaceOf(s.VIP))
	home, subnet, err := doctor.Home(s.Interface)
	if err != nil {
		return err
	}
	vip, note, err := s.address(ctx, home, subnet)
	if err != nil {
		return err
	}
	if err := s.makeDir(); err != nil {
		return err
	}
	for _, name := range []string{gossipName, balancerName} { // when the second key is written, its public line is added to the first file
		if _, err := os.Stat(s.path(name)); err == nil {
			continue
		}
		if _, err := MakeKeys([]string{s.path(name)}); err != nil {
			return err
		}
	}
	text := fmt.Sprintf(`# Change this file on any balancer. 'sudo tandem apply' then makes it the configuration of all of them.

[cluster]
join              = [%q]
gossip_key_file   = %q
balancer_key_file = %q
apply             = true # whoever has the balancer key may replace this file

[[vip]]
address = %q

[[frontend]]
listen = ":80"
pool   = %q

[pool.%s]
`, subnet.Addr(), s.path(gossipName), s.path(balancerName), vip, s.Pool, s.Pool)
	if err := s.keepComments(configName); err != nil {
		return err
	}
	if err := s.put(configName, []byte(text)); err != nil {
		return err
	}
	s.printf("%s is written: VIP %s on %s (%s), port 80 to pool %s.\n%s and %s hold the keys.\n", s.path(configName), color.To(s.Out).Bold(vip.String()), home.Name, note, s.Pool, gossipName, balancerName)
	if s.startsOver = s.isInUse(ctx); s.startsOver {
		s.printf("A balancer still runs with the earlier settings, and keeps them. Before you start the new setup:\n  %s",
			s.howToStartOver(true, nil))
	}
	if s.Interface == "" {
		s.offerOtherNetworks(network{home.Name, subnet})
	}
	return nil
}

// offerOtherNetworks says how to choose again. The default route may lead to a network that the balancers do not share,
// such as VirtualBox's NAT.
func (s *Setup) offerOtherNetworks(chosen network) {
	others := slices.DeleteFunc(networks(), func(n network) bool { return n.name == chosen.name })
	if len(others) == 0 {
		return
	}
	s.printf("This machine is in several networks. %s (%s) was chosen, since it has the default route.", color.To(s.Out).Bold(chosen.name), chosen.subnet)
	remedy := "choose again"
	if s.Wait > 0 {
		remedy = "press Ctrl-C and choose again"
	}
	s.printf("If the other balancer and the clients are in another one, %s:\n\n  sudo rm %s", remedy, s.path(configName))
	for _, n := range others {
		s.printf("  sudo tandem init --interface %s --pool %s%s    # for %s", n.name, s.Pool, s.dirFlag(), n.subnet.Masked())
	}
	s.printf("")
}

// A network is an interface that could hold the VIP, with this machine's address on it.
type network struct {
	name   string
	subnet netip.Prefix
}

func networks() (found []network) {
	all, _ := net.Interfaces() // doctor.Home reports if there are none
	for _, i := range container.BridgesLast(all, func(i net.Interface) string { return i.Name }) {
		if _, subnet, err := doctor.Home(i.Name); err == nil {
			found = append(found, network{i.Name, subnet})
		}
	}
	return found
}

// interfaceOf returns the interface whose subnet contains the address vip; "" unless there is exactly one.
func interfaceOf(vip string) string {
	addr, err := netip.ParseAddr(vip)
	if err != nil {
		return ""
	}
	found := slices.DeleteFunc(networks(), func(n network) bool { return !n.subnet.Contains(addr) })
	if len(found) != 1 {
		return ""
	}
	return found[0].name
}

// address returns the VIP, and what is known about it.
func (s *Setup) address(ctx context.Context, home doctor.Interface, subnet netip.Prefix) (vip netip.Addr, note string, err error) {
	if s.VIP == "" {
		s.printf("looking for a free address of %s on %s", subnet.Masked(), home.Name)
		vip, err = doctor.Free(ctx, home, subnet, wireTime)
		if errors.Is(err, fs.ErrPermission) {
			err = errors.New("only root can look for a free address; run it with sudo, or name one with --vip")
		}
		return vip, "no host answers for it", err
	}
	if p, err := netip.ParsePrefix(s.VIP); err == nil {
		return vip, "", usage("--vip %s: write %s alone; the prefix is found from the subnet", s.VIP, p.Addr())
	}
	if vip, err = netip.ParseAddr(s.VIP); err != nil {
		return vip, "", usage("--vip %q is not an IP address", s.VIP)
	}
	if !subnet.Contains(vip) {
		return vip, "", fmt.Errorf("%s is not in %s, the subnet of %s; choose an address of it, or name another interface", vip, subnet.Masked(), home.Name)
	}
	if why := doctor.Unfit(home, subnet, vip); why != "" {
		return vip, "", fmt.Errorf("%s %s; choose a free address, or leave --vip out", vip, why)
	}
	taken, err := doctor.Taken(ctx, home.Name, []netip.Addr{vip}, wireTime)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return vip, "not checked on the wire, which needs root", nil
	case err == nil && len(taken) > 0:
		return vip, "", fmt.Errorf("another host answers for %s; choose a free address, or leave --vip out", vip)
	}
	return vip, "no host answers for it", err
}
