package vip

import "time"

// The muting has a lease like the addresses, and always a longer one. So the kernel never answers for an address of a dead
// process, and yet a program that comes later, such as keepalived, can use that address.

// leasedMuter is a Muter whose effect can end by itself.
type leasedMuter interface {
	// MuteUntil sets when the kernel answers again. The zero time means never.
	MuteUntil(end time.Time) error
}

const (
	// muteMargin outlasts the kernel's delay in removing an address.
	muteMargin = 500 * time.Millisecond
	// maxMuteRenewal keeps renewals rare. Each is a transaction of nftables, after which a program that is listing the
	// ruleset begins again.
	maxMuteRenewal = 10 * time.Second
)

// muteLease belongs to the operation that uses link and wire.
type muteLease struct {
	end      time.Time // as the Muter knows it
	addrsEnd time.Time // by then the kernel removes every address that was added
}

// cover notes that addresses are about to be added with a lease that ends then.
func (l *muteLease) cover(end time.Time) {
	if end.After(l.addrsEnd) {
		l.addrsEnd = end
	}
}

// renewMuting makes the muting outlast the addresses that are there, and last at least until then. It shortens a muting
// that lasts much longer, as after a drain. Call it only after begin.
func (c *Claimer) renewMuting(until time.Time) {
	muter, ok := c.cfg.Muter.(leasedMuter)
	if !ok {
		return
	}
	l := &c.muteLease
	if l.addrsEnd.After(until) {
		until = l.addrsEnd
	}
	until = until.Add(muteMargin)
	renewal := min(c.cfg.limit(MutedLease)/3, maxMuteRenewal)
	if spare := l.end.Sub(until); spare >= 0 && spare <= 2*renewal {
		return
	}
	l.end = until.Add(renewal)
	if err := muter.MuteUntil(l.end); err != nil {
		c.log.Warn("the muting of the kernel was not renewed", "err", err)
	}
}

// muteForGood takes the lease off the muting. Call it only after begin.
func (c *Claimer) muteForGood() error {
	c.muteLease.end = time.Time{}
	if muter, ok := c.cfg.Muter.(leasedMuter); ok {
		return muter.MuteUntil(time.Time{})
	}
	return nil
}
