package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// The site has something of each kind that a backup must hold: a history, a certificate outside the configuration's directory,
// a manual setting, and a gossip key that is in no key file yet.
func TestASiteIsRestoredFromTheBackupOfTheManual(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := &rig.ApplyPair{Site: rig.NewSite(t), Dirs: map[string]string{}}
	tools, elsewhere := filepath.Join(t.TempDir(), "bin"), t.TempDir()
	m := followingPage(p.Site, "docs/operate/machines.md", tools, "Environment=STATE_DIRECTORY=/var/lib/tandem\n")
	follow := func(from, to int) {
		t.Helper()
		typed := func(host string, b doctest.Block) { m.run(host, "sudo() { \"$@\"; }; cd "+elsewhere+"\n"+b.Text()) }
		if err := m.steps.Follow("Back up and restore a site", from, to, typed); err != nil {
			t.Fatal(err)
		}
	}
	newDisk := func(lb string) {
		etc := filepath.Join(t.TempDir(), "etc")
		if err := etcOf(etc, nil); err != nil {
			t.Fatal(err)
		}
		p.Dirs[lb] = filepath.Join(etc, "tandem")
		m.run(lb, "mount --bind "+etc+" /etc; mount --bind "+t.TempDir()+" /var/lib; test ! -e "+rig.RenewedCertificate)
	}
	p.Conf = rig.PairConf("gossip_key_file = \"gossip.key\"\nbalancer_key_file = \"balancer.key\"\napply = true")
	for _, lb := range rig.Balancers {
		newDisk(lb)
		p.Put(p.File(lb), p.Conf)
		p.PutKeys("gossip.key", "o", lb)
		p.PutKeys("balancer.key", "a", lb)
		m.run(lb, "systemctl start tandem")
	}
	for _, web := range []string{"web1", "web2"} {
		p.StartKeyedApp(web, p.KeyFile("gossip.key", rig.Key('o')))
	}
	p.UntilServedBy("web1", "web2")
	p.UntilAllUse('o', 4)
	p.Renew("lb1", 1)
	p.Put(p.File("lb1"), p.Conf+rig.SecureWeb)
	p.Run("lb1", "version 2 is in effect on lb1, lb2", "apply")
	p.Run("lb1", "", "drain", "web2-3000")
	p.Run("lb1", "added", "keys", "add", p.KeyFile("new.key", rig.Key('n')))
	p.Run("lb1", "", "keys", "use", rig.FingerprintOf('n'))
	p.Run("lb1", "", "keys", "remove", rig.FingerprintOf('o'))
	follow(0, 1)
	if info, err := os.Stat(filepath.Join(elsewhere, "tandem-backup.tar.gz")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the archive is not private: %v, %v", info, err)
	}

	for _, lb := range rig.Balancers {
		p.Power(lb, false)
	}
	for _, lb := range rig.Balancers {
		p.Power(lb, true)
		newDisk(lb)
	}
	follow(1, 3)
	p.UntilAllUse('n', 4)
	p.BothHave(p.Conf + rig.SecureWeb)
	p.BothShow(1)
	p.Until("there is no trouble, and web2 is still drained", func() (bool, string) {
		out, err := p.Tandem("lb2", "status")
		return err == nil && !strings.Contains(out, "trouble:") && strings.Contains(out, "drain"), fmt.Sprint(out, err)
	})
	p.UntilServedBy("web1")
	follow(3, 4)
	p.Run("lb2", "version 3 is in effect on lb1, lb2", "rollback")
	p.BothHave(p.Conf)
	for _, b := range m.steps.Left() {
		t.Errorf("%s was not run", b.At(0))
	}
}
