package keeper

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/ipc"
	"github.com/tandem-lb/tandem/internal/keeper/children"
	"github.com/tandem-lb/tandem/internal/settings"
	"github.com/tandem-lb/tandem/internal/status"
)

// A separate process orders certificates (package acme, which says why). The keeper tells it whether this balancer is
// the one that orders, stores its data, passes certificates to the proxies, and hands it the connections from the
// same process on other balancers.
const (
	certifierName = "acme"
	// bookFile is the file in the state directory with account, keys and certificates.
	bookFile    = "certificates"
	bookVersion = 1
)

// certifier is what the loop knows of that process.
type certifier struct {
	*node
	process
	proxies *proxies    // that use the certificates
	dir     string      // the state directory; empty: there is none
	cfg     ipc.Certify // from the configuration
	told    ipc.Certify // the configuration sent last
	running bool        // the process is kept alive

	book    json.RawMessage
	states  []status.Certificate
	next    *ipc.Keep // to be stored after the one that is being written
	writing bool
	stored  uint64 // the newest version that was stored
	taken   uint64 // the newest version that the proxy uses
	kept    uint64 // the newest version that the process knows to be stored and in use
	failed  string // why the last version was not stored
}

// bookStored is an event: the data was written to the file, or could not be.
type bookStored struct {
	id  uint64
	err error
}

// buildCertifier reads the stored certificates, so that the proxy has them from the start.
func (k *Keeper) buildCertifier(dir string) (ipc.Stored, error) {
	c := &certifier{
		node: &k.loop.node, process: process{child: newChild(certifierName, certifierUID, k.log)}, proxies: k.loop.proxies,
		dir: dir, cfg: certifyConfig(k.cfg),
	}
	k.loop.certifier = c
	ordered := len(c.cfg.Names) > 0
	if dir == "" {
		if ordered {
			return ipc.Stored{}, errNoStateForCertificates
		}
		return ipc.Stored{}, nil
	}
	s, err := readStored(filepath.Join(dir, bookFile))
	c.book = s.Book // kept even if no certificates are ordered now, since a reload may change that
	switch {
	case !ordered:
		return ipc.Stored{}, nil
	case err != nil:
		return s, fmt.Errorf("certificates that were ordered: %w; move the file away to order them anew", err)
	}
	return s, nil
}

var errNoStateForCertificates = errors.New("certificates are ordered (frontend.tls.names), and there is nowhere to keep them: set state_dir in [control], or --state")

func readStored(file string) (s ipc.Stored, err error) {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err == nil && s.Version != bookVersion {
		err = fmt.Errorf("%s has version %d, and this Tandem knows %d", file, s.Version, bookVersion)
	}
	return s, err
}

// writeStored replaces the file atomically.
func writeStored(file string, m *ipc.Keep) error {
	s := ipc.Stored{Version: bookVersion, Saved: time.Now().UTC(), Book: m.Book, Issued: m.Issued}
	s.Issued.Proofs = nil
	data, err := json.Marshal(&s)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(file+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	d, err := os.Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

func certifyConfig(c *config.Config) ipc.Certify {
	a := &c.ACME
	m := ipc.Certify{
		Node: c.Node.Name, Names: a.Names, Authority: a.Directory, CAs: a.CAs, Emails: a.Emails, DNS: a.DNS, HTTP: a.HTTP, TLS: a.TLS,
		LogLevel: int(c.Log.Level),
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

// order starts or stops the process as needed.
func (c *certifier) order(cfg ipc.Certify) {
	c.cfg = cfg
	switch wanted := c.wanted(); {
	case wanted && !c.running:
		c.running = true
		c.child = children.New(c.child.Name, c.child.Who, c.child.Log)
		c.keepAlive(c.child, runnerGrace)
	case !wanted && c.running:
		c.states, c.proxies.start.Issued = nil, settings.Issued{}
		c.send(&ipc.Stop{})
	}
}

// wanted says whether there are certificates to order.
func (c *certifier) wanted() bool { return len(c.cfg.Names) > 0 }

// tell sends the process the changes: its configuration, whether this balancer orders certificates, and the addresses
// of the others.
func (c *certifier) tell(orders bool, peers []netip.AddrPort) {
	m := c.cfg
	m.Orders, m.Peers = orders, peers
	slices.SortFunc(m.Peers, netip.AddrPort.Compare)
	if reflect.DeepEqual(m, c.told) {
		return
	}
	c.told = m
	m.Book = c.book
	c.send(&m)
}

// started handles a new process, which knows nothing yet.
func (c *certifier) started(conn *ipc.Conn) {
	c.conn, c.told = conn, ipc.Certify{}
	c.stored, c.taken, c.kept = 0, 0, 0
}

func (c *certifier) ended() {
	c.process.ended()
	c.running = c.wanted()
	c.decide(c.running)
}

// keep stores the process's data, and passes the certificates to the proxies.
func (c *certifier) keep(m *ipc.Keep) {
	c.states, c.changed = m.States, true
	if m.Book == nil {
		return
	}
	c.book, c.next = m.Book, m
	if !c.proxies.issue(m.ID, m.Issued) {
		c.taken = m.ID // a proxy that starts later gets the certificates at its start
	}
	c.store()
}

// store writes the newest data to the file, outside of the loop. Only one write runs at a time.
func (c *certifier) store() {
	if c.writing || c.next == nil {
		return
	}
	m, file := c.next, filepath.Join(c.dir, bookFile)
	c.next, c.writing = nil, true
	c.beside(func(context.Context) { c.emit(bookStored{m.ID, writeStored(file, m)}) })
}

func (c *certifier) bookStored(ev bookStored) {
	c.writing, c.stored, c.failed = false, ev.id, ""
	if ev.err != nil {
		c.failed = ev.err.Error()
	}
	c.store()
	c.tellKept()
}

// took records which version the serving proxy uses.
func (c *certifier) took(id uint64) {
	c.taken = id
	c.tellKept()
}

// tellKept tells the process which version is both stored and in use.
func (c *certifier) tellKept() {
	if done := min(c.stored, c.taken); done > c.kept {
		c.kept = done
		c.send(&ipc.Kept{ID: done, Error: c.failed})
	}
}

// orderedStates returns the status of ordered certificates, for each frontend that uses them.
func (c *certifier) orderedStates() (all []status.Certificate) {
	for _, s := range c.states {
		for _, f := range c.proxies.start.Frontends {
			if f.TLS != nil && slices.Contains(f.TLS.Names, s.Names[0]) {
				s.Frontend = f.Name
				all = append(all, s)
			}
		}
	}
	return all
}

// certificatesOf returns the certificates for the status: names and end, but no keys. Control needs no more.
func certificatesOf(frontends []settings.Frontend) (all []status.Certificate) {
	for _, f := range frontends {
		if f.TLS == nil {
			continue
		}
		for _, c := range f.TLS.Certificates {
			block, _ := pem.Decode(c.Chain)
			if block == nil {
				continue
			}
			leaf, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				continue // the check of the configuration has reported it
			}
			names := leaf.DNSNames
			for _, ip := range leaf.IPAddresses {
				names = append(names, ip.String())
			}
			all = append(all, status.Certificate{Frontend: f.Name, File: c.File, Names: names, NotAfter: leaf.NotAfter})
		}
	}
	return all
}
