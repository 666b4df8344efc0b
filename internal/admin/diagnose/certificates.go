package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// certificates looks at the certificates of all balancers.
func (f *finder) certificates() {
	f.expiring()
	for _, v := range f.fresh() {
		for _, c := range v.Status.Certificates {
			// Only one balancer orders, so only that one knows of failures.
			if c.Ordered != nil && (v.Node == f.c.Node || c.Ordered.Failures > 0) {
				f.ordered(c, c.NotAfter.After(v.Status.At), v.Status.At)
			}
		}
	}
	seen := map[string]bool{}
	f.all = slices.DeleteFunc(f.all, func(t Trouble) bool {
		again := seen[t.What]
		seen[t.What] = true
		return again
	})
}

// expiring looks for certificates from files that have expired, or will soon. It names the balancers that have them,
// unless all do.
func (f *finder) expiring() {
	type finding struct {
		names, when string
		bad         bool
	}
	var order []finding
	nodes := map[finding][]string{}
	for _, v := range f.c.Nodes {
		if v.Status == nil || !v.Fresh() && v.Node != f.c.Node {
			continue
		}
		for _, c := range v.Status.Certificates {
			one := finding{names: names(c.Names)}
			if one.when, one.bad = expiry(c, v.Status); one.when == "" || slices.Contains(nodes[one], v.Node) {
				continue
			}
			if nodes[one] == nil {
				order = append(order, one)
			}
			nodes[one] = append(nodes[one], v.Node)
		}
	}
	for _, one := range order {
		where := ""
		if len(nodes[one]) < len(f.c.Nodes) {
			where = " on " + names(nodes[one])
		}
		f.add("certificate-expires", one.bad, change(f.c, "renew it", "frontend.tls.certificates"), "The certificate for %s%s %s.", one.names, where, one.when)
	}
}

// expiry says when a certificate from a file expires, if that is soon, and whether it has.
func expiry(c status.Certificate, s *status.Status) (when string, expired bool) {
	left := c.NotAfter.Sub(s.At)
	switch days := int(left.Hours() / 24); {
	case c.Ordered != nil || left >= soon:
		return "", false
	case left <= 0:
		return "has expired: clients refuse it", true
	case days == 0:
		return "expires within a day", false
	default:
		return fmt.Sprint("expires in ", plural.Count(days, "day")), false
	}
}

// ordered checks a certificate that a balancer orders itself. It is renewed in time unless the orders fail. good says
// that the present certificate is still valid.
func (f *finder) ordered(c status.Certificate, good bool, now time.Time) {
	switch o := c.Ordered; {
	case o.Failures > 0:
		again := "soon"
		if wait := o.Next.Sub(now).Round(time.Minute); wait > 0 {
			again = "in " + strings.TrimSuffix(wait.String(), "0s")
		}
		f.add("certificate-not-issued", !good, "the name must lead to the VIP, and the authority must reach it on port 80 or 443; it is tried again "+again, "There is no new certificate for %s: %s.", names(c.Names), strings.TrimSuffix(o.Error, "."))
	case !good:
		f.add("certificate-ordered", false, "wait: this takes a few seconds", "The certificate for %s is being ordered.", names(c.Names))
	}
}
