package apply

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	ct "github.com/tandem-lb/tandem/internal/test/certtest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func restart(p *rig.ApplyPair, lb string) {
	p.T.Helper()
	p.Signal(lb, syscall.SIGTERM)
	p.Must(p.Ended(lb))
	p.Boot(lb)
}

func fileHas(p *rig.ApplyPair, path, want string) {
	p.T.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		p.T.Errorf("%s has\n%s%v\nwant\n%s", path, got, err, want)
	}
}

func TestABalancerStartsWithoutItsRefusedEdit(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	deadPool := strings.Replace(p.Conf, `pool = "web"`, `pool = "dead"`, 1) + "[pool.dead]\nbackends = [\"192.168.42.21:1\"]\n"
	for _, c := range []struct{ edit, why string }{
		{p.Conf + "retires = 1\n", "retires"},
		{deadPool, "the pool dead"},
	} {
		p.Put(p.File("lb1"), c.edit)
		p.Refused("lb1", c.why, "apply")
		restart(p, "lb1")
		p.BothHave(p.Conf)
		statusSays(p, "lb1 does not use the edit of "+p.File("lb1"))
		statusSays(p, c.why)
		fileHas(p, p.File("lb1"), c.edit)
	}

	// Only a start shows that the log cannot be opened.
	p.Put(p.File("lb1"), p.Conf+"[access_log]\nfile = \"/run/nowhere/access.log\"\n")
	restart(p, "lb1")
	p.BothHave(p.Conf)

	p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81))
	restart(p, "lb1")
	statusSays(p, "81")
	p.Run("lb1", "the file says what is in effect already", "reload")
}

func TestARenewalBringsOnlyCertificates(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	p.Renew("lb1", 1)
	p.Put(p.File("lb1"), p.Conf+rig.SecureWeb)
	p.Run("lb1", "version 2 is in effect", "apply")
	for i, unfinished := range []string{p.Conf, p.Conf + rig.SecureWeb + "[[fronte"} {
		p.Put(p.File("lb1"), unfinished)
		p.Renew("lb1", int64(2+i))
		p.Command("lb1", "/usr/bin/env", "RENEWED_LINEAGE="+rig.RenewedCertificate, p.Exe("lb1"), "apply")
		p.BothShow(int64(2 + i))
		p.BothHave(p.Conf + rig.SecureWeb)
		fileHas(p, p.File("lb1"), unfinished)
	}
}

func TestAListOfNetworksIsNeitherErasedNorCut(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	const first, second, third = "192.0.2.0/24\n", "198.51.100.0/24\n", "203.0.113.0/24\n"
	list := filepath.Join(p.Dirs["lb1"], "denied.txt")
	p.Put(list, first)
	p.Put(p.File("lb1"), p.Conf+rig.PlainWeb(81)+"deny_files = [\"denied.txt\"]\n")
	p.Run("lb1", "version 2 is in effect", "apply")

	// The script adds its line when the apply has begun.
	p.Put(list, first+second)
	ended := make(chan error, 1)
	go func() {
		_, err := p.Tandem("lb1", "apply")
		ended <- err
	}()
	p.Until("the apply has read the list", func() (bool, string) {
		ledger, _ := os.ReadFile(p.File("lb1") + ".applied/ledger.json")
		return strings.Contains(string(ledger), `"number": 3`), string(ledger)
	})
	p.Put(list, first+second+third)
	p.Must(<-ended)
	fileHas(p, list, first+second+third)
	p.Run("lb1", "version 4 is in effect", "apply", "--only", list)
	fileHas(p, filepath.Join(p.Dirs["lb2"], "denied.txt"), first+second+third)

	for _, cut := range []string{"", first + second + "203.0.113.0/2"} {
		p.Put(list, cut)
		p.Refused("lb1", "may be a failed download", "reload")
		p.Refused("lb1", "may be a failed download", "apply")
	}
	p.Run("lb1", "version 5 is in effect", "apply", "--force")
}

func TestARollbackLeavesWithdrawnCredentialsWithdrawn(t *testing.T) {
	rig.Tagged(t, rig.Short)
	p := newTLSPair(t, ", client_ca_file = \"clients.pem\"")
	leaked := ct.Issue(p.root, "bob")
	bob := p.save("bob.pem", leaked.File())
	conf := p.Conf + "[control]\nadmin_token_file = \"admin.token\"\nstatus = \":1936\"\n"
	p.save("admin.token", rig.Key('t'))
	for _, text := range []string{conf, conf + rig.PlainWeb(81)} {
		p.save("tandem.toml", text)
		p.Run("lb1", "is in effect", "apply")
	}
	p.save("admin.token", rig.Key('u'))
	p.save("clients.pem", ct.PEM(p.root)+p.root.Revoke(30*ct.Day, leaked))
	p.Run("lb1", "version 5 is in effect", "apply")

	p.Refused("lb2", "has only changed credentials", "rollback")
	p.Run("lb2", "version 6 is in effect", "rollback", "3")
	p.BothHave(conf)
	p.curl(false, "--cert", bob)
	fileHas(p.ApplyPair, filepath.Join(p.Dirs["lb1"], "admin.token"), rig.Key('u'))
	p.Run("lb2", "version 7 is in effect", "rollback", "3", "--old-credentials")
	p.curl(true, "--cert", bob)
}

func TestAScriptDoesNotTryAnUndoneEditAgain(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	list, good := filepath.Join(p.Dirs["lb1"], "denied.txt"), p.Conf+rig.PlainWeb(81)+"deny_files = [\"denied.txt\"]\n"
	p.Put(list, "192.0.2.1\n")
	p.Put(p.File("lb1"), good)
	p.Run("lb1", "version 2 is in effect", "apply")
	p.Put(p.File("lb1"), strings.Replace(good, "21:3000", "21:3001", 1))
	p.Refused("lb1", "the pool web has no backend", "apply")

	p.Refused("lb1", "is left out, since it was undone", "apply")
	p.Refused("lb1", "has an edit that is refused", "init", "--invite", "--dir", p.Dirs["lb1"])
	p.Put(list, "192.0.2.1\n192.0.2.2\n")
	p.Run("lb1", "version 3 is in effect", "apply")
	p.BothHave(good)

	p.Start("web1", "webapp", "--listen", ":3001", "--name", "web1")
	p.Run("lb1", "version 4 is in effect", "apply", p.File("lb1"))
}
