package apply

import (
	"encoding/pem"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	ct "github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// tlsPair serves two names with a certificate of a private authority.
type tlsPair struct {
	*rig.ApplyPair
	root, issuer *ct.Cert
}

func newTLSPair(t *testing.T, moreKeys string) *tlsPair {
	if _, err := exec.LookPath("curl"); err != nil {
		testenv.Missing(t, "curl: apt-get install curl")
	}
	p := &tlsPair{ApplyPair: rig.NewApplyPair(rig.NewSite(t)), root: ct.Issue(nil, "Root", ct.CA)}
	p.issuer = ct.Issue(p.root, "One", ct.CA)
	p.Conf = strings.Replace(p.Conf, "[[frontend]]\n", "[[frontend]]\n"+rig.AllowAll, 1) // port 80 asks for no certificate
	p.Conf += "[[frontend]]\nlisten = \":443\"\npool = \"web\"\ntls = { certificates = [\"site.pem\"]" + moreKeys + " }\n"
	p.Ready()
	p.save("root.pem", ct.PEM(p.root))
	p.save("clients.pem", ct.PEM(p.root))
	p.save("site.pem", p.leaf(ct.Valid(-ct.Day, 30*ct.Day)).File(p.issuer))
	p.save("tandem.toml", p.Conf)
	p.Run("lb1", "version 2 is in effect", "apply")
	return p
}

func (p *tlsPair) leaf(options ...ct.Option) *ct.Cert {
	return ct.Issue(p.issuer, "www", append([]ct.Option{ct.Hosts("www.example.com", "shop.example.com")}, options...)...)
}

// save writes a file on lb1, and returns its path.
func (p *tlsPair) save(name, text string) string {
	path := filepath.Join(p.Dirs["lb1"], name)
	p.Put(path, text)
	return path
}

// curl checks whether curl is served by lb1.
func (p *tlsPair) curl(served bool, flags ...string) {
	p.T.Helper()
	var out []byte
	err := p.Client.Do(func() (err error) {
		args := []string{"-q", "-fsS", "-m", "30", "--noproxy", "*", "--cacert", filepath.Join(p.Dirs["lb1"], "root.pem"), "--connect-to", "::192.168.42.11:443", "https://shop.example.com/"}
		out, err = exec.Command("curl", append(args, flags...)...).CombinedOutput()
		return err
	})
	if (err == nil) != served {
		p.T.Fatalf("curl: %v, %s", err, out)
	}
}

func statusSays(p *rig.ApplyPair, text string) {
	p.T.Helper()
	p.Until("the status says "+text, func() (bool, string) {
		out, err := p.Tandem("lb1", "status")
		return strings.Contains(strings.Join(strings.Fields(out), " "), text), fmt.Sprint(out, err)
	})
}

func TestARenewalThatCurlRefusesNeedsForceAndIsRolledBack(t *testing.T) {
	p := newTLSPair(t, "")
	p.curl(true)
	for says, file := range map[string]string{
		"without the certificate of its issuer":  p.leaf().File(),
		"wrong intermediate":                     p.leaf().File(ct.Issue(p.root, "Two", ct.CA)),
		"no certificate is for shop.example.com": p.leaf(ct.Hosts("www.example.com")).File(p.issuer),
	} {
		p.save("site.pem", file)
		p.Refused("lb1", says, "apply")
		p.Refused("lb1", says, "reload")
		p.curl(true)
		p.Run("lb1", says, "reload", "--force")
		p.curl(false)
		p.Run("lb1", "changed by hand", "rollback")
		p.curl(true)
	}
	p.Run("lb2", "wrong intermediate", "timeline", "--kind", "reload")
	p.save("site.pem", p.leaf().File())
	statusSays(p.ApplyPair, "accept it with --force")
	p.Run("lb1", "intermediates \"One\" → none", "apply", "--force")
	p.curl(false)
	statusSays(p.ApplyPair, "may be refused: it comes without")
	p.Run("lb2", "is in effect", "rollback")
	p.curl(true)

	good := p.leaf()
	p.save("site.pem.key", good.KeyPEM())
	p.save("site.pem", ct.PEM(good, p.issuer))
	statusSays(p.ApplyPair, "site.pem on lb1 was renewed on disk and not applied")
	p.Run("lb1", "valid until", "apply")
	p.Refused("lb1", "--old-certificates", "rollback")
	for port := 81; port <= 82; port++ {
		p.save("tandem.toml", p.Conf+rig.PlainWeb(port))
		p.Run("lb1", "", "reload")
	}
	p.Refused("lb1", "before its last reload", "rollback")
	p.curl(true)
}

func TestRevokedAndExpiredClientsAreRefusedAndCanBeFound(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := newTLSPair(t, ", client_ca_file = \"clients.pem\"")
	leaked := ct.Issue(p.root, "bob")
	ann, bob := p.save("ann.pem", ct.Issue(p.root, "ann").File()), p.save("bob.pem", leaked.File())
	p.curl(true, "--cert", bob)
	p.save("clients.pem", ct.PEM(p.root)+p.root.Revoke(30*ct.Day, leaked))
	p.Run("lb1", "is in effect", "apply")
	p.curl(true, "--cert", ann)
	p.curl(false, "--cert", bob)
	der, _ := pem.Decode([]byte(p.root.Revoke(30*ct.Day, leaked)))
	p.save("clients.pem", ct.PEM(p.root)+string(der.Bytes))
	p.Run("lb1", "is in effect", "apply")
	p.curl(true, "--cert", ann)
	p.curl(false, "--cert", bob)
	p.Until("the log has the address and the reason", func() (bool, string) {
		log := p.Logs["lb1"].String()
		return strings.Contains(log, "client=192.168.42.") && strings.Contains(log, "is revoked"), log
	})
	p.save("clients.pem", ct.PEM(ct.Issue(nil, "Root", ct.CA, ct.Valid(-9*ct.Day, -ct.Day), func(c *ct.Cert) { c.Key = p.root.Key })))
	p.Run("lb1", "clients.pem expired", "reload")
	p.curl(false, "--cert", ann)
	statusSays(p.ApplyPair, "\"Root\" in clients.pem on lb1 has expired")
}
