package vip

import "time"

// The nftables rules that keep the kernel from answering for the VIPs (the muting) expire unless they are renewed. They
// always expire later than the addresses. So the kernel never answers for an address that a dead process left behind.
// And since the muting does end, a program that starts later, such as keepalived, can use that address.

// leasedMuter is a Muter whose effect can end by itself.
type leasedMuter interface {
	// MuteUntil sets when the kernel answers again. The zero time means never.
	MuteUntil(end time.Time) error
}

const (
	// muteMargin is the minimum time for which the kernel stays muted after the addresses' lease has ended. It covers
	// the kernel's delay in removing an expired address.
	muteMargin = 500 * time.Millisecond
	// maxMuteRenewal is the longest interval between renewals of the muting. Renewals should be rare: each is an
	// nftables transaction, which forces any program that is listing the ruleset to start over.
	maxMuteRenewal = 10 * time.Second
)

// muteLease tracks when the muting and the addresses expire. The lock that Claimer.begin takes protects it.
type muteLease struct {
	end      time.Time // when the muting ends, as last passed to MuteUntil
	addrsEnd time.Time // when the leases of all added addresses have ended
}

// cover notes that addresses are about to be added with a lease that lasts until end.
func (l *muteLease) cover(end time.Time) {
	if end.After(l.addrsEnd) {
		l.addrsEnd = end
	}
}

// renewMuting keeps the kernel muted until the addresses on the interface have expired, and at least until the given
// time. If the muting would last much longer than that, as after a drain, renewMuting shortens it. The caller must hold
// the lock that begin takes.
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

// muteForGood makes the muting permanent, so that it no longer expires. The caller must hold the lock that begin takes.
func (c *Claimer) muteForGood() error {
	c.muteLease.end = time.Time{}
	if muter, ok := c.cfg.Muter.(leasedMuter); ok {
		return muter.MuteUntil(time.Time{})
	}
	return nil
}
