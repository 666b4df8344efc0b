package keeper

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/reload"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// A separate process orders certificates (package acme, which says why). The keeper tells it whether this balancer is
// the one that orders, stores its data, passes certificates to the proxies, and hands it the connections from the
// same process on other balancers.
const (
	// certFile is the file in the state directory with account, keys and certificates.
	certFile        = "certificates"
	certFileVersion = 1
)

// certifier is what the loop knows of that process.
type certifier struct {
	*node
	children.Process
	proxies  *supervise.Proxies // that use the certificates
	dir      string             // the state directory; empty: there is none
	cfg      ipc.Certify        // from the configuration
	sentRole ipc.Certify        // the configuration sent last
	labelled []string           // hosts that containers' labels name, according to control
	running  bool               // the process is kept alive

	store   json.RawMessage
	states  []status.Certificate
	next    *ipc.StoreCerts // to be stored after the one that is being written
	writing bool
	stored  uint64 // the newest version that was stored
	taken   uint64 // the newest version that the proxy uses
	kept    uint64 // the newest version that the process knows to be stored and in use
	failed  string // why the last version was not stored
}

// certsStored is an event: the data was written to the file, or could not be.
type certsStored struct {
	id  uint64
	err error
}

// buildCertifier reads the stored certificates, so that the proxy has them from the start.
func (k *Keeper) buildCertifier(dir string) (ipc.Stored, error) {
	c := &certifier{
		node: &k.loop.node, Process: newProcess(supervise.CertifierName, k.log), dir: dir, cfg: certifyConfig(k.cfg),
	}
	k.loop.certifier = c
	ordered := c.wanted()
	if dir == "" {
		if ordered {
			return ipc.Stored{}, reload.ErrNoStateDir
		}
		return ipc.Stored{}, nil
	}
	s, err := readStored(filepath.Join(dir, certFile))
	c.store = s.Store // kept even if no certificates are ordered now, since a reload may change that
	switch {
	case !ordered:
		return ipc.Stored{}, nil
	case err != nil:
		return s, fmt.Errorf("certificates that were ordered: %w; move the file away to order them again", err)
	}
	return s, nil
}

func readStored(file string) (s ipc.Stored, err error) {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err == nil && s.Version != certFileVersion {
		err = fmt.Errorf("%s has version %d, and this Tandem knows %d", file, s.Version, certFileVersion)
	}
	return s, err
}

// writeStored replaces the file atomically.
func writeStored(file string, m *ipc.StoreCerts) error {
	s := ipc.Stored{Version: certFileVersion, Saved: time.Now().UTC(), Store: m.Store, Issued: m.Issued}
	s.Issued.Proofs = nil
	data, err := json.Marshal(&s)
	if err != nil {
		return err
	}
	return statefile.Replace(file, data, 0o600)
}

func certifyConfig(c *config.Config) ipc.Certify {
	a := &c.ACME
	m := ipc.Certify{
		Node: c.Node.Name, Names: a.Names, ForLabels: a.ForLabels, Authority: a.Directory, CAs: a.CAs, Emails: a.Emails, DNS: a.DNS, HTTP: a.HTTP, TLS: a.TLS,
		EABKeyID: a.EABKeyID, EABKey: a.EABKey, Profile: a.Profile, LogLevel: int(c.Log.Level),
	}
	for i, key := range c.Cluster.BalancerKeys {
		own := config.ProofKey(key)
		if i == 0 {
			m.Own = own
		}
		m.Known = append(m.Known, own.Public().(ed25519.PublicKey))
	}
	return m
}

// configure starts or stops the process as needed.
func (c *certifier) configure(cfg ipc.Certify) {
	c.cfg = cfg
	switch wanted := c.wanted(); {
	case wanted && !c.running:
		c.running = true
		c.Child = children.New(c.Child.Name, c.Child.Identity, c.Child.Log)
		c.keepAlive(c.Child, helperGrace)
	case !wanted && c.running:
		c.states = nil
		c.proxies.ForgetIssued()
		c.Send(&ipc.Stop{})
	}
}

// wanted says whether there are certificates to order.
func (c *certifier) wanted() bool { return len(c.cfg.Names) > 0 || c.cfg.ForLabels }

// names returns the configured names, and those from labels that a frontend allows. Certificates that labels no longer
// need count against the limit until they expire, so a stream of new names cannot order without end.
func (c *certifier) names() []string {
	if !c.cfg.ForLabels {
		return c.cfg.Names
	}
	names, issued, free := slices.Clone(c.cfg.Names), c.proxies.Settings().Issued.Certificates, settings.MaxLabelNames
	for name := range issued {
		if _, configured := slices.BinarySearch(c.cfg.Names, name); !configured {
			free--
		}
	}
	for _, name := range c.labelled {
		switch _, has := issued[name]; {
		case !slices.ContainsFunc(c.proxies.Settings().Frontends, func(f settings.Frontend) bool { return f.Labels.MayOrder(name) }):
		case has:
			names = append(names, name)
		case free > 0:
			names, free = append(names, name), free-1
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// sendRole sends the process the changes: its configuration, whether this balancer orders certificates, and the addresses
// of the others.
func (c *certifier) sendRole(orders bool, peers []netip.AddrPort) {
	m := c.cfg
	m.Names, m.Orders, m.Peers = c.names(), orders, peers
	slices.SortFunc(m.Peers, netip.AddrPort.Compare)
	if reflect.DeepEqual(m, c.sentRole) {
		return
	}
	c.sentRole = m
	m.Store = c.store
	c.Send(&m)
}

// started handles a new process, which knows nothing yet.
func (c *certifier) started(conn children.Conn) {
	c.Conn, c.sentRole = conn, ipc.Certify{}
	c.stored, c.taken, c.kept = 0, 0, 0
}

func (c *certifier) ended() {
	c.Conn = nil
	c.running = c.wanted()
	c.Child.SetRestart(c.running)
}

// handleStore stores the process's data, and passes the certificates to the proxies.
func (c *certifier) handleStore(m *ipc.StoreCerts) {
	c.states, c.changed = m.States, true
	if m.Store == nil {
		return
	}
	c.store, c.next = m.Store, m
	if !c.proxies.Issue(m.ID, m.Issued) {
		c.taken = m.ID // a proxy that starts later gets the certificates at its start
	}
	c.writeStore()
}

// writeStore writes the newest data to the file, outside of the loop. Only one write runs at a time.
func (c *certifier) writeStore() {
	if c.writing || c.next == nil {
		return
	}
	m, file := c.next, filepath.Join(c.dir, certFile)
	c.next, c.writing = nil, true
	c.goWithTimeout(func(context.Context) { c.emit(certsStored{m.ID, writeStored(file, m)}) })
}

func (c *certifier) handleStored(ev certsStored) {
	c.writing, c.stored, c.failed = false, ev.id, ""
	if ev.err != nil {
		c.failed = ev.err.Error()
	}
	c.writeStore()
	c.confirmStored()
}

// handleIssueAck records which version the serving proxy uses.
func (c *certifier) handleIssueAck(id uint64) {
	c.taken = id
	c.confirmStored()
}

// confirmStored tells the process which version is both stored and in use.
func (c *certifier) confirmStored() {
	if done := min(c.stored, c.taken); done > c.kept {
		c.kept = done
		c.Send(&ipc.CertsStored{ID: done, Error: c.failed})
	}
}

// retry has failed orders repeated now, and returns the answer to the operator.
func (c *certifier) retry(m *ipc.RetryCerts) *ipc.Outcome {
	var failed []string
	for _, s := range c.states {
		if s.Ordered.Failures > 0 {
			failed = append(failed, s.Names[0])
		}
	}
	switch {
	case !c.wanted():
		return &ipc.Outcome{ID: m.ID, Error: "this balancer orders no certificates", Remedy: "set names in [frontend.tls]; 'tandem reload' loads certificates from files"}
	case c.Conn == nil:
		return &ipc.Outcome{ID: m.ID, Error: "the process that orders certificates is not running", Remedy: "look at 'tandem status' and the balancer's log"}
	case m.NewKey:
		return c.replaceKeys(m)
	case len(failed) == 0:
		return &ipc.Outcome{ID: m.ID, Message: "no order has failed, so none is repeated"}
	}
	c.Send(m)
	return &ipc.Outcome{ID: m.ID, Message: "asked for a new attempt for " + strings.Join(failed, ", ") + "; 'tandem status --verbose' shows the result"}
}

// replaceKeys has certificates ordered again, and returns the answer to the operator.
func (c *certifier) replaceKeys(m *ipc.RetryCerts) *ipc.Outcome {
	ordered := c.names()
	for i, name := range m.Names {
		if m.Names[i] = strings.ToLower(strings.TrimSuffix(name, ".")); !slices.Contains(ordered, m.Names[i]) {
			return &ipc.Outcome{ID: m.ID, Error: fmt.Sprintf("no certificate is ordered for %q", name), Remedy: "'tandem status --verbose' lists the names"}
		}
	}
	if len(m.Names) == 0 {
		m.Names = ordered
	}
	c.Send(m)
	return &ipc.Outcome{ID: m.ID, Message: "asked for " + plural.Count(len(m.Names), "certificate") + " with a new key; 'tandem status --verbose' shows the result. No certificate is revoked"}
}

// orderedStates returns the status of ordered certificates, for each frontend that uses them.
func (c *certifier) orderedStates() (all []status.Certificate) {
	for _, s := range c.states {
		for _, f := range c.proxies.Settings().Frontends {
			if f.TLS != nil && (slices.Contains(f.TLS.Names, s.Names[0]) || f.Labels.MayOrder(s.Names[0])) {
				s.Frontend = f.Name
				all = append(all, s)
			}
		}
	}
	return all
}
