package vip

import (
	"errors"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/nft"
)

// leaseSet names an nftables set with a single key, which the kernel removes when the muting is to end.
const leaseSet = "lease"

var _ leasedMuter = (*kernelMuter)(nil)

// MuteUntil implements leasedMuter.
func (m *kernelMuter) MuteUntil(end time.Time) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	sameRules := !m.until.IsZero() && !end.IsZero()
	m.until = end
	var errs []error
	for _, f := range m.families() {
		if !f.muted || !m.wanted || m.closed {
			continue
		}
		b := new(nft.Batch)
		m.renewLease(b, f)
		if !sameRules || m.commit(f, b) != nil {
			errs = append(errs, m.install(f))
		}
	}
	return errors.Join(errs...)
}

// leaseRule begins the chain with a rule that lets everything pass once the lease has ended. It looks the key up twice,
// since a lookup at the moment of a renewal may see neither the old key nor the new one.
func (m *kernelMuter) leaseRule(b *nft.Batch, f *muteFamily) {
	if m.until.IsZero() {
		return
	}
	b.KeySet(f.family, m.table, nft.KeySet{Name: leaseSet, Key: []nft.Field{nft.Number}, Timeout: MutedLease})
	m.renewLease(b, f)
	b.Rule(f.family, m.table, chainOut, nft.LacksZero(leaseSet), nft.LacksZero(leaseSet), nft.Accept)
}

func (m *kernelMuter) renewLease(b *nft.Batch, f *muteFamily) {
	b.Empty(f.family, m.table, leaseSet)
	b.Entries(f.family, m.table, leaseSet, []nft.Entry{{Key: nft.NumberKey(0), Expires: max(time.Until(m.until), muteMargin)}})
}
