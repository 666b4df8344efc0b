package keeper

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
)

// The pauses between two searches for other programs on the frontends' ports: at rest, and while there is one.
const scanInterval, rescanInterval = 15 * time.Second, 2 * time.Second

// foreignListeners are the other programs that listen on the ports of frontends.
type foreignListeners struct {
	scanning bool
	cfg      *config.Config // of the last scan
	due      time.Time
	seen     []status.ForeignListener // by the last scan
	lasting  []status.ForeignListener // by the last two; a socket that a reload is closing looks foreign for a moment
}

// sharedPort returns a port at which one of them gets clients of a VIP, or 0.
func (f *foreignListeners) sharedPort() uint16 {
	for _, l := range f.lasting {
		if l.OnVIP {
			return l.Port.Addr.Port()
		}
	}
	return 0
}

// listenersScanned is an event.
type listenersScanned []status.ForeignListener

// reconcileListeners starts a scan if one is due.
func (l *loop) reconcileListeners(now time.Time) {
	f, cfg := &l.foreignListeners, l.reloads.InEffect().Config
	if f.scanning || cfg == f.cfg && now.Before(f.due) {
		return
	}
	f.scanning, f.cfg = true, cfg
	l.goBackground(func(context.Context) {
		var vips []netip.Addr
		for _, v := range cfg.VIPs {
			vips = append(vips, v.Address)
		}
		found, err := l.host.scanListeners(socketsOf(cfg.Frontends), vips)
		if err != nil {
			l.log.Debug("cannot look for other programs on the ports of the frontends", "err", err)
		}
		l.emit(listenersScanned(found))
	})
}

// socketsOf returns the addresses at which the proxy listens.
func socketsOf(frontends []settings.Frontend) (all []status.Port) {
	for i := range frontends {
		f := &frontends[i]
		if !f.Forwards() {
			all = append(all, status.Port{Addr: f.Addr(), UDP: f.UDP()})
		}
		if f.HTTP3 != nil {
			all = append(all, status.Port{Addr: f.Addr(), UDP: true})
		}
	}
	return all
}

func (l *loop) listenersScanned(found listenersScanned) {
	f := &l.foreignListeners
	lasting := slices.DeleteFunc(slices.Clone(found), func(one status.ForeignListener) bool { return !slices.Contains(f.seen, one) })
	for _, one := range lasting {
		if !slices.Contains(f.lasting, one) {
			l.log.Warn("another program listens on the port of a frontend", "port", one.Port.String(), "program", one.Program)
		}
	}
	f.scanning, f.seen, f.lasting, f.due = false, found, lasting, time.Now().Add(scanInterval)
	if len(found) > 0 {
		f.due = time.Now().Add(rescanInterval)
	}
}
