package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
	"github.com/tandem-lb/tandem/vip"
)

// With [agent] vips this host has the VIPs as well as the balancers, which forward clients' packets to it (mode =
// "forward"). The addresses are on the loopback interface. On the interface of their subnet, the kernel does not answer
// for them, so that no host mistakes this one for a balancer. A lease removes the addresses if this process is killed.
const (
	vipLease = time.Minute
	vipRenew = vipLease / 4
)

// holdVIPs keeps the VIPs on this host until ctx ends.
func holdVIPs(ctx context.Context, vips []netip.Addr, log *slog.Logger) {
	var all sync.WaitGroup
	for _, a := range vips {
		all.Go(func() {
			if err := holdVIP(ctx, a, log); err != nil {
				log.Error("the VIP could not be added, so this host drops forwarded packets; give the agent CAP_NET_ADMIN, or as root: "+manualCommands(a), "vip", a, "err", err)
			}
		})
	}
	all.Wait()
}

// manualCommands returns the commands with which an administrator can do the same.
func manualCommands(a netip.Addr) string {
	if a.Is4() {
		return fmt.Sprintf("sysctl net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 && ip address add %v/32 dev lo", a)
	}
	return fmt.Sprintf("ip address add %v/128 dev lo", a)
}

// holdVIP keeps one VIP on this host.
func holdVIP(ctx context.Context, a netip.Addr, log *slog.Logger) (err error) {
	ifi, err := vip.Find(a, "")
	if err != nil {
		return err
	}
	muter, err := vip.OpenMuter(ifi, "agent "+a.String(), a)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, muter.Unmute(context.WithoutCancel(ctx)), muter.Close()) }()
	if err := muter.Mute(ctx); err != nil {
		return err
	}
	state := muter.State()
	if m := map[bool]vip.Muting{true: state.IPv4, false: state.IPv6}[a.Is4()]; !m.InForce {
		return fmt.Errorf("the kernel would answer for it: %w", m.Err)
	}
	lo, err := vip.OpenLink(vip.Interface{Name: "lo", Index: 1})
	if err != nil {
		return err
	}
	address := netip.PrefixFrom(a, a.BitLen())
	defer func() { err = errors.Join(err, lo.Del(context.WithoutCancel(ctx), address), lo.Close()) }()
	if err := lo.Add(ctx, address, vipLease); err != nil {
		return err
	}
	log.Info("the VIP was added; this host accepts forwarded packets", "vip", a)
	watching, stop := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { muter.Run(watching) }) // restores the rules if another program removes them
	defer watch.Wait()
	defer stop()
	tick := time.NewTicker(vipRenew)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			if err := lo.Add(ctx, address, vipLease); err != nil && ctx.Err() == nil {
				log.Error("the VIP cannot be kept on this host", "vip", a, "err", err)
			}
		}
	}
}

// connected reports whether any client has a TCP connection to an app at a VIP. If the kernel does not say, there may be one.
func connected(vips []netip.Addr, apps []config.App) (found bool) {
	if len(vips) == 0 {
		return false
	}
	err := sockdiag.Each(context.Background(), vips, sockdiag.Established|sockdiag.ClosedHere, func(s sockdiag.Socket) error {
		live := s.State == sockdiag.Established || s.Undelivered()
		toApp := slices.ContainsFunc(apps, func(app config.App) bool { return app.Port == s.Local.Port() })
		if live && toApp && s.Remote.Addr() != s.Local.Addr() { // otherwise this host talks to itself
			found = true
		}
		return nil
	})
	return found || err != nil
}
