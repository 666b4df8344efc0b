package apply

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestTheFirstEditsGetAnAnswer(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Conf += "[pool.api]\n"
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	p.Ready()
	edit := func(pool string) { p.Put(p.File("lb1"), p.Conf+pool+"\n") }

	edit(`backends = ["192.168.42.21:3001"]`)
	statusSays(p, "lb1 has changes on disk that are not in effect")
	p.Run("lb1", "192.168.42.21:3001 of pool api fails its check: no connection: connection refused; the pool", "apply")

	const corrected = `backends = ["192.168.42.21:3000"]`
	edit(corrected)
	said := p.Run("lb1", "is in effect", "apply")
	p.Agreed()
	status, _ := p.Tandem("lb1", "status")
	if strings.Contains(said, "fails its check") || strings.Contains(status, "changes on disk") {
		t.Errorf("all is well, but it says:\n%s%s", said, status)
	}

	edit(corrected + "\n" + `check = { http = "/missing", fall = 1 }`)
	p.Refused("lb1", "of pool api fails its check: GET /missing: status 404", "apply")
}

func TestInitSaysOnceHowToStartOver(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	p.Run("lb1", "is in effect", "apply")
	p.Put(p.Dirs["lb1"]+"/gossip.key", rig.Key('b'))
	command := os.Getenv(rig.BinaryVar) + " init --dir " + p.Dirs["lb1"]

	said := typedInShell(p.Site, "lb1", command+" --join")
	t.Log(said)
	advice := regexp.MustCompile(`(?s)tandem apply.*systemctl stop tandem.*sudo (rm [^\n]*)`).FindStringSubmatch(said)
	if advice == nil {
		t.Fatal("it does not say to apply a change, or else to stop the balancer and remove its files")
	}
	if left := typedInShell(p.Site, "lb1", advice[1]+"; ls "+p.Dirs["lb1"]); strings.TrimSpace(left) != "" {
		t.Errorf("its command leaves %s", left)
	}
}

// invite runs init on lb1, calls meanwhile when that waits, and lets a host join. What init says must match want.
func invite(p *rig.ApplyPair, flags, joiner string, meanwhile func(), want string) {
	p.T.Helper()
	output := filepath.Join(p.T.TempDir(), "output")
	typedInShell(p.Site, "lb1", fmt.Sprintf(`(%s init %s --dir %s; echo "exit code $?") > %s 2>&1 &`,
		os.Getenv(rig.BinaryVar), flags, p.Dirs["lb1"], output))
	untilItPrints := func(pattern string) (found string) {
		p.Until("init prints "+pattern, func() (bool, string) {
			said, _ := os.ReadFile(output)
			found = string(regexp.MustCompile(pattern).Find(said))
			return found != "", string(said)
		})
		return found
	}
	token := untilItPrints(`echo tandem-\S+ \| `)
	meanwhile()
	typedInShell(p.Site, joiner, token+os.Getenv(rig.BinaryVar)+" init --join --dir "+p.T.TempDir())
	if said := untilItPrints(`(?s).*exit code \d`); !regexp.MustCompile(`(?s)` + want + `.*exit code 0`).MatchString(said) {
		p.T.Errorf("want %s and the exit code 0, got:\n%s", want, said)
	}
}

func TestInitAppliesNoNewSetupToARunningPair(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	p.Must(os.Remove(p.File("lb1")))
	invite(p, "", "web2", func() {}, `still runs.*has got the files\.\s+Next:(?s:.*) sudo tandem lb --config `)
	invite(p, "--invite", "web1", func() {}, `has got the files\.\s+tandem.toml has other changes`)
}

func TestAnInvitationAppliesRenewalsButNoEdits(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Ready()
	p.Put(p.Dirs["lb1"]+"/gossip.key", rig.Key('b'))
	p.Renew("lb1", 1)
	p.Put(p.File("lb1"), p.Conf+rig.SecureWeb)
	p.Run("lb1", "is in effect", "apply")

	edit := func() { p.Put(p.File("lb1"), p.Conf+"retries = 1\n"+rig.SecureWeb+"\n[node.lb2]\npriority = 7\n") }
	invite(p, "--invite", "web2", edit, `does not apply: node.lb2, pool.web.retries\n[^\n]*'sudo tandem apply'\.\s+Next:`)
	invite(p, "--invite", "web2", func() {}, `has got the files\.\s+Next:`) // it is in the list by now

	p.Renew("lb1", 2)
	undo := func() { p.Put(p.File("lb1"), p.Conf+rig.SecureWeb) }
	statusSays(p, "fullchain.pem")
	invite(p, "--invite", "web1", undo, "is in effect on lb1, lb2")
	p.BothShow(2)
}

func TestWithoutApplyAnInvitationAdvisesAReload(t *testing.T) {
	p := rig.NewApplyPair(rig.NewSite(t))
	p.Conf = strings.Replace(p.Conf, "apply = true", "", 1)
	for _, lb := range rig.Balancers {
		p.Put(p.File(lb), p.Conf)
	}
	p.Ready()
	p.Put(p.Dirs["lb1"]+"/gossip.key", rig.Key('b'))
	p.Put(p.File("lb1"), p.Conf+"retries = 1\n")
	statusSays(p, "lb1 has changes on disk")
	invite(p, "--invite", "web2", func() {}, "run 'tandem reload'")
}

func TestInitListsBridgesOfContainersLast(t *testing.T) {
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"lan", "office", "uplink"}})
	typedInShell(s, "lb1", "PATH=/sbin; ip link set eth0 down; ip link set eth0 name docker0 up")
	s.Must(s.Hosts["lb1"].Attach("office", netip.MustParsePrefix("10.0.1.15/24")))
	s.Must(s.Hosts["lb1"].Attach("uplink", netip.MustParsePrefix("10.0.2.15/24")))
	for _, route := range []string{"", "/sbin/ip route add default via 10.0.2.2; "} {
		said := typedInShell(s, "lb1", route+os.Getenv(rig.BinaryVar)+" init --wait 0 --dir "+t.TempDir())
		if !regexp.MustCompile(`(?s)eth1.*docker0 [(-]`).MatchString(said) {
			t.Errorf("want eth1 before docker0:\n%s", said)
		}
	}
}
