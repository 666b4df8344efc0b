package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
	"github.com/tandem-lb/tandem/internal/sys/plural"
)

// certificates looks at the certificates of all balancers.
func (f *finder) certificates() {
	f.certificateFiles()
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

// fileFinding is something about a file of certificates.
type fileFinding struct {
	id, subject, predicate, edit string
	bad                          bool
	refusal                      string // why the files on disk should not be loaded as they are
}

// certificateFiles looks at the certificates from files. It names the balancers that have a finding, unless all do.
func (f *finder) certificateFiles() {
	var order []fileFinding
	nodes := map[fileFinding][]string{}
	for _, v := range f.c.Nodes {
		if v.Status == nil || !v.Fresh() && v.Node != f.c.Node {
			continue
		}
		for _, one := range fileFindings(v.Status) {
			if nodes[one] == nil {
				order = append(order, one)
			}
			if !slices.Contains(nodes[one], v.Node) {
				nodes[one] = append(nodes[one], v.Node)
			}
		}
	}
	for _, one := range order {
		where := ""
		if len(nodes[one]) < len(f.c.Nodes) {
			where = " on " + names(nodes[one])
		}
		remedy := change(f.c, one.edit, "frontend.tls.certificates")
		if one.edit == "" {
			remedy = f.loadRenewal(nodes[one][0], one.refusal)
		}
		f.add(one.id, one.bad, remedy, "The %s%s %s.", one.subject, where, one.predicate)
	}
}

// loadRenewal is the remedy for a file that is renewed on a node.
func (f *finder) loadRenewal(node, refusal string) string {
	switch s := setupOf(f.c); {
	case s.wait() != "":
		return s.wait()
	case refusal != "" && s.apply:
		return fmt.Sprintf("tandem apply refuses all files on %s until you correct this, or accept it with --force: %s", node, refusal)
	case refusal != "":
		return fmt.Sprintf("correct this on %s before you reload: %s", node, refusal)
	case s.apply:
		return "on " + node + ": tandem apply"
	default:
		return "see that each balancer has the new file, then: " + s.reload()
	}
}

// revocationList is a kind of [status.Expiry].
const revocationList = "revocation list"

// fileFindings returns those of one balancer. Their edit is empty if the file only has to be loaded.
func fileFindings(s *status.Status) (all []fileFinding) {
	var renewed []string
	var refusal string
	if s.Config.File != nil {
		renewed = s.Config.File.Renewed
		refusal = strings.Join(s.Config.File.Refusals, "; ")
	}
	for _, file := range renewed {
		all = append(all, fileFinding{
			id: "certificate-not-applied", subject: "file " + file, predicate: "was renewed on disk and not applied", refusal: refusal,
		})
	}
	expires := func(subject, effect string, e status.Expiry) {
		one := fileFinding{id: "certificate-expires", subject: subject, edit: "renew it"}
		if slices.Contains(renewed, e.File) {
			one.edit = ""
			one.refusal = refusal
		}
		switch left := e.NotAfter.Sub(s.At); {
		case left <= 0:
			one.predicate, one.bad = "has expired"+effect, e.Vital
		case !s.At.After(e.Due):
			return
		case left < 24*time.Hour:
			one.predicate = "expires within a day"
		default:
			one.predicate = "expires in " + plural.Count(int(left.Hours()/24), "day")
		}
		if e.Kind == revocationList && e.Vital && e.NotAfter.After(s.At) {
			one.predicate += ": all clients of that authority will then be refused"
		}
		all = append(all, one)
	}
	for _, c := range s.Certificates {
		if c.Ordered != nil {
			continue
		}
		subject := "certificate for " + names(c.Names)
		expires(subject, ": clients refuse it", status.Expiry{File: c.File, Due: certchain.Due(c.NotBefore, c.NotAfter, status.RenewalLead), NotAfter: c.NotAfter, Vital: true})
		if c.NotBefore.After(s.At) {
			c.Flaw = "it is not valid yet"
		}
		if c.Flaw != "" {
			all = append(all, fileFinding{id: "certificate-flawed", subject: subject, predicate: "may be refused: " + c.Flaw, edit: "correct " + c.File, bad: true})
		}
	}
	for _, e := range s.Expiries {
		effect := ""
		switch {
		case e.Vital && e.Kind == revocationList:
			effect = ": all clients of that authority are refused"
		case e.Vital:
			effect = ": handshakes that need it fail"
		}
		expires(fmt.Sprintf("%s %q in %s", e.Kind, e.Name, e.File), effect, e)
	}
	return all
}

// orderRemedy is the advice for a failed order.
func orderRemedy(o *status.Ordered) string {
	switch o.Stage {
	case status.StageConnect:
		return "the balancers must reach " + o.Authority + ": check their DNS, routes and firewall, and directory and ca_file in [acme]"
	case status.StageOrder:
		return "check the name and the keys of [acme] against that message"
	case status.StageDNS:
		return "the program in acme.dns must write the record, and wait until the authority can see it"
	default:
		return "the name must lead to the VIP, and the authority must reach it on port 80 or 443"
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
		f.add("certificate-not-issued", !good, orderRemedy(o)+"; it is tried again "+again, "There is no new certificate for %s: %s.", names(c.Names), strings.TrimSuffix(o.Error, "."))
	case !good:
		f.add("certificate-ordered", false, "wait: this takes seconds, or with some authorities a few minutes", "The certificate for %s is being ordered.", names(c.Names))
	}
}
