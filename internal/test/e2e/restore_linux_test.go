package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/doctest"
)

// The site has something of each kind that a backup must hold: a history, a certificate outside the configuration's directory,
// a manual setting, and a gossip key that is in no key file yet.
func TestASiteIsRestoredFromTheBackupOfTheManual(t *testing.T) {
	p := &applyPair{site: newSite(t), dirs: map[string]string{}}
	tools, elsewhere := filepath.Join(t.TempDir(), "bin"), t.TempDir()
	m := followingPage(p.site, "docs/operate/machines.md", tools, "Environment=STATE_DIRECTORY=/var/lib/tandem\n")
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
		p.dirs[lb] = filepath.Join(etc, "tandem")
		m.run(lb, "mount --bind "+etc+" /etc; mount --bind "+t.TempDir()+" /var/lib; test ! -e "+renewed)
	}
	p.conf = pairConf("gossip_key_file = \"gossip.key\"\nbalancer_key_file = \"balancer.key\"\napply = true")
	for _, lb := range balancers {
		newDisk(lb)
		p.put(p.file(lb), p.conf)
		p.putKeys("gossip.key", "o", lb)
		p.putKeys("balancer.key", "a", lb)
		m.run(lb, "systemctl start tandem")
	}
	for _, web := range []string{"web1", "web2"} {
		p.startKeyedApp(web, p.keyFile("gossip.key", key('o')))
	}
	p.untilServedBy("web1", "web2")
	p.untilAllUse('o', 4)
	p.renew("lb1", 1)
	p.put(p.file("lb1"), p.conf+secureWeb)
	p.run("lb1", "version 2 is in effect on lb1, lb2", "apply")
	p.run("lb1", "", "drain", "web2-3000")
	p.run("lb1", "added", "keys", "add", p.keyFile("new.key", key('n')))
	p.run("lb1", "", "keys", "use", fingerprintOf('n'))
	p.run("lb1", "", "keys", "remove", fingerprintOf('o'))
	follow(0, 1)
	if info, err := os.Stat(filepath.Join(elsewhere, "tandem-backup.tar.gz")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the archive is not private: %v, %v", info, err)
	}

	for _, lb := range balancers {
		p.power(lb, false)
	}
	for _, lb := range balancers {
		p.power(lb, true)
		newDisk(lb)
	}
	follow(1, 3)
	p.untilAllUse('n', 4)
	p.bothHave(p.conf + secureWeb)
	p.bothShow(1)
	p.until("there is no trouble, and web2 is still drained", func() (bool, string) {
		out, err := p.tandem("lb2", "status")
		return err == nil && !strings.Contains(out, "trouble:") && strings.Contains(out, "drain"), fmt.Sprint(out, err)
	})
	p.untilServedBy("web1")
	follow(3, 4)
	p.run("lb2", "version 3 is in effect on lb1, lb2", "rollback")
	p.bothHave(p.conf)
	for _, b := range m.steps.Left() {
		t.Errorf("%s was not run", b.At(0))
	}
}
