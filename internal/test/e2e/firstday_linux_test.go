package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
)

func TestTheFirstEditsGetAnAnswer(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.conf += "[pool.api]\n"
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.ready()
	edit := func(pool string) { p.put(p.file("lb1"), p.conf+pool+"\n") }

	edit(`backends = ["192.168.42.21:3001"]`)
	p.statusSays("lb1 has changes on disk that are not in effect")
	p.run("lb1", "192.168.42.21:3001 of pool api fails its check: no connection: connection refused; the pool", "apply")

	const corrected = `backends = ["192.168.42.21:3000"]`
	edit(corrected)
	said := p.run("lb1", "is in effect", "apply")
	p.agreed()
	status, _ := p.tandem("lb1", "status")
	if strings.Contains(said, "fails its check") || strings.Contains(status, "changes on disk") {
		t.Errorf("all is well, but it says:\n%s%s", said, status)
	}

	edit(corrected + "\n" + `check = { http = "/missing", fall = 1 }`)
	p.refused("lb1", "of pool api fails its check: GET /missing: status 404", "apply")
}

func TestInitSaysOnceHowToStartOver(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	p.run("lb1", "is in effect", "apply")
	p.put(p.dirs["lb1"]+"/gossip.key", key('b'))
	command := os.Getenv(binaryVar) + " init --dir " + p.dirs["lb1"]

	said := p.typedInShell("lb1", command+" --join")
	t.Log(said)
	advice := regexp.MustCompile(`(?s)tandem apply.*systemctl stop tandem.*sudo (rm [^\n]*)`).FindStringSubmatch(said)
	if advice == nil {
		t.Fatal("it does not say to apply a change, or else to stop the balancer and remove its files")
	}
	if left := p.typedInShell("lb1", advice[1]+"; ls "+p.dirs["lb1"]); strings.TrimSpace(left) != "" {
		t.Errorf("its command leaves %s", left)
	}
}

// invite runs init on lb1, calls meanwhile when that waits, and lets a host join. What init says must match want.
func (p *applyPair) invite(flags, joiner string, meanwhile func(), want string) {
	p.t.Helper()
	output := filepath.Join(p.t.TempDir(), "output")
	p.typedInShell("lb1", fmt.Sprintf(`(%s init %s --dir %s; echo "exit code $?") > %s 2>&1 &`,
		os.Getenv(binaryVar), flags, p.dirs["lb1"], output))
	untilItPrints := func(pattern string) (found string) {
		p.until("init prints "+pattern, func() (bool, string) {
			said, _ := os.ReadFile(output)
			found = string(regexp.MustCompile(pattern).Find(said))
			return found != "", string(said)
		})
		return found
	}
	token := untilItPrints(`echo tandem-\S+ \| `)
	meanwhile()
	p.typedInShell(joiner, token+os.Getenv(binaryVar)+" init --join --dir "+p.t.TempDir())
	if said := untilItPrints(`(?s).*exit code \d`); !regexp.MustCompile(`(?s)` + want + `.*exit code 0`).MatchString(said) {
		p.t.Errorf("want %s and the exit code 0, got:\n%s", want, said)
	}
}

func TestInitAppliesNoNewSetupToARunningPair(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	p.must(os.Remove(p.file("lb1")))
	p.invite("", "web2", func() {}, `still runs.*has got the files\.\s+Next:(?s:.*) STATE_DIRECTORY=/var/lib/tandem tandem lb --config `)
	p.invite("--invite", "web1", func() {}, `has got the files\.\s+tandem.toml has other changes`)
}

func TestAnInvitationAppliesRenewalsButNoEdits(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.ready()
	p.put(p.dirs["lb1"]+"/gossip.key", key('b'))
	p.renew("lb1", 1)
	p.put(p.file("lb1"), p.conf+secureWeb)
	p.run("lb1", "is in effect", "apply")

	edit := func() { p.put(p.file("lb1"), p.conf+"retries = 1\n"+secureWeb+"\n[node.lb2]\npriority = 7\n") }
	p.invite("--invite", "web2", edit, `does not apply: node.lb2, pool.web.retries\n[^\n]*'sudo tandem apply'\.\s+Next:`)
	p.invite("--invite", "web2", func() {}, `has got the files\.\s+Next:`) // it is in the list by now

	p.renew("lb1", 2)
	undo := func() { p.put(p.file("lb1"), p.conf+secureWeb) }
	p.statusSays("fullchain.pem")
	p.invite("--invite", "web1", undo, "is in effect on lb1, lb2")
	p.bothShow(2)
}

func TestWithoutApplyAnInvitationAdvisesAReload(t *testing.T) {
	p := newApplyPair(newSite(t))
	p.conf = strings.Replace(p.conf, "apply = true", "", 1)
	for _, lb := range balancers {
		p.put(p.file(lb), p.conf)
	}
	p.ready()
	p.put(p.dirs["lb1"]+"/gossip.key", key('b'))
	p.put(p.file("lb1"), p.conf+"retries = 1\n")
	p.statusSays("lb1 has changes on disk")
	p.invite("--invite", "web2", func() {}, "run 'tandem reload'")
}

func TestInitListsBridgesOfContainersLast(t *testing.T) {
	s := newSiteOn(t, lab.Config{Segments: []string{"lan", "office", "uplink"}})
	s.typedInShell("lb1", "PATH=/sbin; ip link set eth0 down; ip link set eth0 name docker0 up")
	s.must(s.hosts["lb1"].Attach("office", netip.MustParsePrefix("10.0.1.15/24")))
	s.must(s.hosts["lb1"].Attach("uplink", netip.MustParsePrefix("10.0.2.15/24")))
	for _, route := range []string{"", "/sbin/ip route add default via 10.0.2.2; "} {
		said := s.typedInShell("lb1", route+os.Getenv(binaryVar)+" init --wait 0 --dir "+t.TempDir())
		if !regexp.MustCompile(`(?s)eth1.*docker0 [(-]`).MatchString(said) {
			t.Errorf("want eth1 before docker0:\n%s", said)
		}
	}
}
