package acme

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// storeVersion is the version of the stored form. New fields may be added without a new version.
const storeVersion = 1

// CertStore is all that the balancers know about the certificates that they order. Its JSON is stored, and exchanged
// between balancers of different versions: fields are added, never renamed and never removed.
type CertStore struct {
	Version  int                `json:"version"`
	Accounts map[string]Account `json:"accounts"` // by the address of the authority
	Names    map[string]Entry   `json:"names"`    // by the name that a certificate is for
}

// Account is an account at an authority, which identifies it by its key.
type Account struct {
	Key  []byte    `json:"key"`  // PKCS #8
	Made time.Time `json:"made"` // the earlier one wins a merge, so a replacement is dated before the account that it replaces
}

// Entry is what is known of one name.
type Entry struct {
	Certificate *Certificate `json:"certificate,omitempty"` // the newest; nil: there is none yet
	Plan        Plan         `json:"plan"`
	Orders      history      `json:"orders,omitempty"` // when recent orders began: see checkLimits
	Issued      history      `json:"issued,omitempty"` // when recent certificates came
}

// Certificate is a certificate that was ordered.
type Certificate struct {
	Authority string    `json:"authority"` // its address
	Chain     []byte    `json:"chain"`     // PEM
	Key       []byte    `json:"key"`       // PEM
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	// Rank takes the place of NotBefore in a merge, if this certificate has replaced one that begins later. Some
	// authorities backdate their certificates.
	Rank time.Time `json:"rank,omitzero"`
}

// rank is later for the newer one of two certificates.
func (c *Certificate) rank() time.Time {
	if c.Rank.IsZero() {
		return c.NotBefore
	}
	return c.Rank
}

// Plan says what is under way for a name, or comes next. Only the balancer that orders writes it, except that any
// may end a pause after a failure, or ask for a new key.
type Plan struct {
	Number uint64 `json:"number"` // grows with each change: the greater one is the newer
	By     string `json:"by"`     // the balancer that wrote it

	// An order under way.
	Authority string  `json:"authority,omitempty"`
	Order     string  `json:"order,omitempty"` // its address; empty: there is none
	Key       []byte  `json:"key,omitempty"`   // of the certificate to come, PKCS #8
	Proofs    []Proof `json:"proofs,omitempty"`

	// After failures. Stage comes first, so that in a merge a plan beats its copy from a release that drops the field.
	Stage    status.OrderStage `json:"stage,omitempty"`
	Failures int               `json:"failures,omitempty"` // since the last success
	Error    string            `json:"error,omitempty"`
	Retry    time.Time         `json:"retry,omitzero"` // no new attempt before

	// Of the certificate that there is.
	Renew time.Time `json:"renew,omitzero"` // when the next one is to be ordered
	Ask   time.Time `json:"ask,omitzero"`   // when the authority is to be asked again for that time
}

// Proof is what the authority wants to see under a name: see lbcore.Proof.
type Proof struct {
	Name  string `json:"name"`
	Token string `json:"token"`
	Text  string `json:"text"`
}

// decodeStore reads a store from storage or from another balancer. Empty data is an empty store.
func decodeStore(data []byte) (CertStore, error) {
	b := CertStore{Version: storeVersion}
	if len(data) > 0 {
		if err := json.Unmarshal(data, &b); err != nil {
			return CertStore{}, fmt.Errorf("certificate store: %w", err)
		}
	}
	if b.Version != storeVersion {
		return CertStore{}, fmt.Errorf("certificate store: version %d, and this Tandem knows %d", b.Version, storeVersion)
	}
	for name, e := range b.Names {
		if c := e.Certificate; c != nil { // a proxy would refuse all certificates because of this one
			if _, err := tls.X509KeyPair(c.Chain, c.Key); err != nil {
				return CertStore{}, fmt.Errorf("certificate store: the one for %s: %w", name, err)
			}
		}
	}
	return b, nil
}

func (b *CertStore) marshal() []byte {
	data, err := json.Marshal(b)
	if err != nil {
		panic(err) // impossible: a store holds only text, numbers and times
	}
	return data
}

// Merge returns what two balancers know together. The result does not depend on the order in which balancers
// meet, nor on how often.
func Merge(a, b CertStore) CertStore {
	out := CertStore{Version: storeVersion, Accounts: maps.Clone(a.Accounts), Names: maps.Clone(a.Names)}
	if out.Accounts == nil {
		out.Accounts = map[string]Account{}
	}
	if out.Names == nil {
		out.Names = map[string]Entry{}
	}
	for ca, other := range b.Accounts {
		if own, known := out.Accounts[ca]; !known || compareAccounts(own, other) > 0 {
			out.Accounts[ca] = other // the older account has been used more
		}
	}
	for name, other := range b.Names {
		e := out.Names[name]
		if compareCertificates(e.Certificate, other.Certificate) < 0 {
			e.Certificate = other.Certificate
		}
		if comparePlans(&e.Plan, &other.Plan) < 0 {
			e.Plan = other.Plan
		}
		e.Orders, e.Issued = e.Orders.with(other.Orders...), e.Issued.with(other.Issued...)
		out.Names[name] = e
	}
	return out
}

func compareAccounts(a, b Account) int {
	return cmp.Or(a.Made.Compare(b.Made), bytes.Compare(a.Key, b.Key))
}

// compareCertificates puts the newer one last.
func compareCertificates(a, b *Certificate) int {
	switch {
	case a == b:
		return 0
	case a == nil:
		return -1
	case b == nil:
		return 1
	}
	return cmp.Or(a.rank().Compare(b.rank()), a.NotBefore.Compare(b.NotBefore), a.NotAfter.Compare(b.NotAfter), bytes.Compare(a.Chain, b.Chain))
}

// comparePlans puts the newer one last. Two plans have the same number if their balancers did not hear each
// other.
func comparePlans(a, b *Plan) int {
	return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.By, b.By), bytes.Compare(planBytes(a), planBytes(b)))
}

func planBytes(p *Plan) []byte {
	data, _ := json.Marshal(p) // see marshal
	return data
}

// forget drops times that no limit needs, and names that are no longer ordered once their certificates have expired.
func (b *CertStore) forget(wanted func(name string) bool, now time.Time) {
	for name, e := range b.Names {
		e.Orders, e.Issued = e.Orders.within(orderPeriod, now), e.Issued.within(certificatePeriod, now)
		b.Names[name] = e
		if !wanted(name) && len(e.Orders)+len(e.Issued) == 0 && (e.Certificate == nil || e.Certificate.NotAfter.Before(now)) {
			delete(b.Names, name)
		}
	}
}

// retryNow ends the pauses after failed orders.
func (b *CertStore) retryNow(node string, now time.Time) {
	for name, e := range b.Names {
		if p := &e.Plan; p.Failures > 0 && p.Retry.After(now) {
			p.Number, p.By, p.Retry = p.Number+1, node, time.Time{}
			b.Names[name] = e
		}
	}
}

// overrule is added to the number of a plan that must beat those which the ordering balancer writes at the same time.
const overrule = 100

// replaceKeys makes the certificates of these names due, and gives up their open orders. Every new order has a new key.
func (b *CertStore) replaceKeys(names []string, node, authority string, now time.Time) {
	for _, name := range names {
		e := b.Names[name]
		e.Plan = Plan{Number: e.Plan.Number + overrule, By: node, Authority: authority, Renew: now}
		if c := e.Certificate; c != nil {
			e.Plan.Ask = c.NotAfter // or the authority's suggestion would put the order off
		}
		b.Names[name] = e
	}
}

// retries are the pauses after failures. Let's Encrypt allows five failed proofs of a name in an hour. The last
// pause is short enough for a person who has just corrected the name's address.
var retries = []time.Duration{time.Minute, 5 * time.Minute, 20 * time.Minute, time.Hour, 2 * time.Hour}

// pauseAfter is how long to wait after so many failures in a row.
func pauseAfter(failures int) time.Duration {
	return retries[min(max(failures, 1), len(retries))-1]
}

// action is the next step for a name.
type action int

const (
	actWait        action = iota
	actOrder              // get a certificate, or continue its order
	actRenewalInfo        // ask the authority when to renew the certificate
)

// longestPause is longer than any pause after a failure or from an authority.
const longestPause = 8 * 24 * time.Hour

// next returns the next step for a name, and its time.
func (e *Entry) next(authority string, now time.Time) (what action, at time.Time) {
	p, c := e.Plan, e.Certificate
	if p.Authority != authority {
		p = Plan{} // the plan for another authority does not count here
	}
	if p.Retry.After(now.Add(longestPause)) {
		p.Retry = time.Time{} // the clock was wrong when this was written
	}
	switch {
	case c == nil || c.Authority != authority:
		return actOrder, p.Retry
	case p.Order != "":
		return actOrder, p.Retry
	}
	renew := p.Renew
	if renew.IsZero() {
		renew = renewal(c)
	}
	if p.Retry.After(renew) {
		renew = p.Retry
	}
	if p.Ask.Before(renew) {
		return actRenewalInfo, p.Ask
	}
	return actOrder, renew
}

// aged says whether a certificate that was issued just now seems to have used up a third of its life. If so,
// this host's clock is ahead.
func (c *Certificate) aged(now time.Time) bool {
	return now.Sub(c.NotBefore) > c.NotAfter.Sub(c.NotBefore)/3
}

// renewal returns when to renew a certificate if its authority does not say so: when a third of its life is
// left.
func renewal(c *Certificate) time.Time {
	return c.NotAfter.Add(-c.NotAfter.Sub(c.NotBefore) / 3)
}
