package rig

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// ApplyPair is a pair whose balancers have a directory each, which lasts through a power cut.
type ApplyPair struct {
	*Site
	Dirs map[string]string
	Conf string // what both have at first
}

// RenewedCertificate is where certbot would write. Each host has a /run of its own.
const RenewedCertificate = "/run/letsencrypt/live/www/"

func NewApplyPair(s *Site) *ApplyPair {
	p := &ApplyPair{Site: s, Dirs: map[string]string{}}
	p.Conf = PairConf("balancer_key_file = \"balancer.key\"\napply = true") + "backends = [\"192.168.42.21:3000\"]\n"
	for _, lb := range Balancers {
		p.Dirs[lb] = s.T.TempDir()
		p.Put(filepath.Join(p.Dirs[lb], "balancer.key"), Key('a'))
		p.Put(p.File(lb), p.Conf)
	}
	s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	return p
}

func (p *ApplyPair) File(lb string) string { return filepath.Join(p.Dirs[lb], "tandem.toml") }

func (p *ApplyPair) Put(path, text string) {
	p.T.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		p.T.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		p.T.Fatal(err)
	}
}

func (p *ApplyPair) Boot(lbs ...string) {
	for _, lb := range lbs {
		p.Start(lb, "lb", "--config", p.File(lb))
	}
}

// Ready starts both, and returns the active one once it could hand over.
func (p *ApplyPair) Ready() string {
	p.T.Helper()
	p.Boot(Balancers...)
	p.UntilServedBy("web1")
	p.UntilSelfTested()
	return p.UntilOwnedBy("")
}

func (p *ApplyPair) UntilSelfTested() {
	p.T.Helper()
	p.Until("both have tested the way to the other", func() (bool, string) {
		for _, lb := range Balancers {
			if st, err := p.Status(lb); err != nil || len(st.Groups) == 0 || len(st.Groups[0].SelfTests) == 0 {
				return false, fmt.Sprint(lb, st.Groups, err)
			}
		}
		return true, ""
	})
}

// Run runs a command that must succeed, and say this.
func (p *ApplyPair) Run(lb, says string, args ...string) string {
	p.T.Helper()
	out, err := p.Tandem(lb, args...)
	p.T.Logf("%s# tandem %s\n%s", lb, strings.Join(args, " "), out)
	if err != nil || !strings.Contains(out, says) {
		p.T.Fatalf("%v; want %q", err, says)
	}
	return out
}

// Refused runs a command that must fail, and say this.
func (p *ApplyPair) Refused(lb, says string, args ...string) {
	p.T.Helper()
	out, err := p.Tandem(lb, args...)
	p.T.Logf("%s# tandem %s\n%s%v", lb, strings.Join(args, " "), out, err)
	if err == nil || !strings.Contains(err.Error(), says) {
		p.T.Fatalf("want an error with %q", says)
	}
}

type appliedStatus struct {
	Hash    string
	Applied *struct {
		Version int
		Busy    bool
		Trouble string
	}
}

func (p *ApplyPair) Applied(lb string) (appliedStatus, error) {
	var st struct{ Config appliedStatus }
	err := p.GetJSON(lb, "/v1/status", &st)
	if err == nil && st.Config.Applied == nil {
		err = fmt.Errorf("%s says nothing of versions", lb)
	}
	return st.Config, err
}

// Agreed waits until both are at rest with one version, in effect and accepted, and returns its text.
func (p *ApplyPair) Agreed() (text string) {
	p.T.Helper()
	p.Until("both have one version", func() (bool, string) {
		var all []string
		for _, lb := range Balancers {
			st, err := p.Applied(lb)
			if err != nil {
				return false, err.Error()
			}
			cfg, err := config.LoadView(p.File(lb), accepted.Only)
			if err != nil || cfg.Hash() != st.Hash || st.Applied.Busy || st.Applied.Trouble != "" {
				return false, fmt.Sprintf("%s: %v, %+v", lb, err, st.Applied)
			}
			text, all = string(cfg.Bundle().Text), append(all, fmt.Sprint(st.Applied.Version, cfg.Bundle().Sum()))
		}
		return all[0] == all[1], fmt.Sprint(all)
	})
	return text
}

func (p *ApplyPair) BothHave(want string) {
	p.T.Helper()
	if got := p.Agreed(); got != want {
		p.T.Fatalf("both have\n%s\nwant\n%s", got, want)
	}
}

// Renew writes a certificate with this serial number on one host, as certbot does.
func (p *ApplyPair) Renew(lb string, serial int64) {
	p.T.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), DNSNames: []string{"www.example.com"}, NotAfter: time.Now().AddDate(1, 0, int(serial))}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		p.T.Fatal(err)
	}
	der, _ := x509.MarshalPKCS8PrivateKey(private)
	dir, err := p.Hosts[lb].File(RenewedCertificate)
	if err != nil {
		p.T.Fatal(err)
	}
	p.Put(filepath.Join(dir, "fullchain.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})))
	p.Put(filepath.Join(dir, "privkey.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
}

// BothShow checks which certificate each balancer shows at its own address.
func (p *ApplyPair) BothShow(serial int64) {
	p.T.Helper()
	for _, lb := range Balancers {
		ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
		defer cancel()
		raw, err := p.Client.Dial(ctx, "tcp", netip.AddrPortFrom(Place(lb).Addrs[0].Addr(), 443))
		if err != nil {
			p.T.Fatal(err)
		}
		defer raw.Close()
		conn := tls.Client(raw, &tls.Config{InsecureSkipVerify: true})
		if err := conn.HandshakeContext(ctx); err != nil {
			p.T.Fatal(err)
		}
		if got := conn.ConnectionState().PeerCertificates[0].SerialNumber.Int64(); got != serial {
			p.T.Fatalf("%s shows certificate %d, want %d", lb, got, serial)
		}
	}
}

func (p *ApplyPair) PutKeys(name, letters string, lbs ...string) {
	for _, lb := range lbs {
		p.Put(filepath.Join(p.Dirs[lb], name), KeyLines(letters))
	}
}
