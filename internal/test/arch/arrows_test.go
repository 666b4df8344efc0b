package arch

import (
	"slices"
	"strings"
	"testing"
)

// part is one part of the repository with all folders below it, and the parts that it may import. Imports inside a part
// are always allowed.
type part struct {
	name string
	may  []string
	why  string
}

// imports splits a list of parts. Those below internal are written without it.
func imports(list string) (all []string) {
	for name := range strings.FieldsSeq(list) {
		if rank("internal/"+name) >= 0 {
			name = "internal/" + name
		}
		all = append(all, name)
	}
	return all
}

var parts = []part{
	{"cmd/tandem", imports(`sys/netlist sys/program daemon/keeper daemon/keeper/children daemon/keeper/reload daemon/control daemon/proxy daemon/runner daemon/acme daemon/bgp daemon/ipc
		daemon/apply daemon/apply/rollout config/accepted
		agent agent/witness admin/api admin/diagnose admin/status admin/web config config/settings hook hook/template lab lbcore/route tools/demo tools/doctor
		tools/display tools/doctor/collect tools/setup tools/shortname tools/rehearse tools/importer tools/importer/draft tools/importer/report tools/compare tools/webapp tools/color sys/profile
		admin/timeline sys/container sys/textfile`), "flags and exit codes only: it starts what internal packages do"},
	{"cmd/minilb", imports("tools/minilb lbcore membership vip"), "gives the example its flags, its port and its VIP"},
	{"cmd/webapp", imports("tools/webapp"), "three lines around the app"},
	{"deploy/release", nil, "builds on any system, and knows the program only as a command"},
	{"deploy/systemd", nil, "only files"},

	{"election", imports("sys/cursor"), "pure: who is active depends only on its input"},
	{"membership", imports("sys/hostnet sys/container sys/rawudp"), "memberlist, wrapped once"},
	{"lbcore", imports("lbcore/route lbcore/check lbcore/option lbcore/password sys/cursor"), "what clients send must reach no other code of ours"},
	{"lbcore/route", nil, "rules mean the same when a file is checked, explained and served"},
	{"lbcore/check", nil, "a health check is the same for a pool's backends and an agent's app"},
	{"lbcore/option", nil, "a plain value is declared once, for the file, the processes and lbcore"},
	{"lbcore/password", nil, "password hashes are the same when a file is checked and when a client signs in"},
	{"vip", imports("sys/hostnet sys/nft sys/alarm"), "holds addresses; there is one encoder of nftables batches"},
	{"vip/viptest", imports("vip test/testenv"), "tests holders of addresses, and waits as all tests do"},

	{
		"internal/daemon/keeper", imports(`sys/hostnet sys/iproute sys/nft sys/alarm sys/container daemon/keeper/backendprobe daemon/keeper/lro daemon/keeper/viproutes daemon/keeper/children daemon/keeper/listen daemon/keeper/peers daemon/keeper/fault daemon/keeper/fence
		daemon/keeper/arrival daemon/keeper/reach daemon/keeper/readiness daemon/keeper/reload daemon/keeper/supervise daemon/keeper/vrrp daemon/ipc election vip config config/settings admin/status forward forward/blocks forward/ctsync forward/handover forward/dsr forward/nat forward/conntrack hook`),
		"the privileged process: no gossip and no client's byte comes near it",
	},
	{"internal/daemon/keeper/backendprobe", imports("vip forward/dsr"), "tries backends, and knows nothing of the election"},
	{"internal/daemon/keeper/lro", imports("forward forward/handover forward/nat"), "changes one setting of interfaces"},
	{"internal/daemon/keeper/viproutes", imports("sys/iproute"), "is told whether the VIPs are held"},
	{"internal/daemon/keeper/arrival", imports("sys/nft forward/handover"), "counts clients after a move and judges it; the keeper acts on that"},
	{"internal/daemon/keeper/children", imports("daemon/ipc admin/status"), "starts processes, and does not know what they are for"},
	{"internal/daemon/keeper/fault", imports("sys/hostnet sys/nft"), "a rehearsal cuts links by nftables batches"},
	{"internal/daemon/keeper/fence", imports("sys/nft sys/rawudp"), "drops a VIP's packets after a time, and does not know who sets that time"},
	{"internal/daemon/keeper/vrrp", imports("sys/hostnet"), "speaks VRRP, and knows of the election only who is active"},
	{"internal/daemon/keeper/listen", imports("daemon/ipc daemon/proxy/udp config/settings admin/status sys/sockdiag"), "opens sockets, and does not know who reads them"},
	{"internal/daemon/keeper/peers", imports("sys/hostnet sys/cursor election sys/rawudp daemon/keeper/arrival daemon/ipc forward forward/handover forward/dsr sys/alarm admin/status"), "carries messages between keepers, and does not act on them"},
	{"internal/daemon/keeper/reach", imports("sys/hostnet sys/nft forward/segment vip config/settings admin/status"), "tries the hosts with probes, and knows of the election only who is active"},
	{"internal/daemon/keeper/readiness", nil, "pure: the verdict depends only on the facts"},
	{"internal/daemon/keeper/reload", imports("sys/mount sys/program daemon/keeper/children daemon/keeper/readiness daemon/keeper/supervise daemon/ipc vip config config/accepted config/settings admin/status"), "reads the file and changes the processes; the keeper changes itself"},
	{"internal/daemon/keeper/supervise", imports("daemon/keeper/children daemon/keeper/listen daemon/keeper/readiness daemon/ipc config config/settings admin/status sys/profile"), "owns the proxies, control and the runners, and knows nothing of the election"},
	{"internal/daemon/control", imports(`membership config/settings daemon/ipc admin/status admin/api admin/diagnose admin/web admin/metrics admin/timeline admin/haproxyapi
		daemon/control/overrides daemon/control/programs daemon/control/limits daemon/control/recorder daemon/control/labels daemon/control/history daemon/control/alerts daemon/control/loops
		hook hook/template agent/protocol discovery discovery/dns discovery/consul discovery/traefik sys/profile`), "the operator's side: it can ask the keeper, but has none of its rights"},
	{"internal/daemon/control/overrides", imports("sys/netlist membership daemon/ipc admin/api admin/status"), "keeps and exchanges what operators have set, and does not know how lists are made"},
	{"internal/daemon/control/programs", imports("config/settings daemon/ipc admin/api admin/status hook hook/template"), "decides when programs run, and does not know where events come from"},
	{"internal/daemon/control/limits", imports("membership daemon/ipc admin/status"), "adds up counts; its caller carries the requests"},
	{"internal/daemon/control/recorder", imports("membership daemon/ipc admin/status admin/timeline"), "writes what it is given, and asks nobody"},
	{"internal/daemon/control/labels", imports("membership config/settings daemon/ipc admin/status discovery/traefik"), "keeps what agents say of their containers; its caller carries the requests"},
	{"internal/daemon/control/loops", imports("config config/settings daemon/ipc lbcore/route"), "pure: finds the backends that are frontends; only its tests read a configuration"},
	{"internal/daemon/control/alerts", imports("admin/diagnose admin/status admin/timeline hook"), "pure: decides when hooks are told of a trouble"},
	{"internal/daemon/control/history", imports("admin/status"), "pure: adds up the reports that it is given"},
	{"internal/daemon/proxy", imports("sys/netlist daemon/proxy/udp agent/syslog lbcore lbcore/check lbcore/route config/settings admin/status daemon/ipc"), "the process that clients talk to knows nothing else"},
	{"internal/daemon/proxy/udp", nil, "relays datagrams; its caller picks the backends"},
	{"internal/daemon/apply/rollout", nil, "decides; files, sockets and the clock are passed in"},
	{"internal/daemon/apply", imports("daemon/apply/rollout daemon/ipc config config/accepted config/settings lbcore/route sys/lazyregexp admin/api admin/diagnose admin/status admin/timeline sys/keytls membership"), "writes the configuration; it asks the keeper for all that needs rights, and membership how keys are named"},
	{"internal/daemon/acme", imports("config/settings admin/status daemon/ipc sys/keytls"), "holds the keys of certificates and talks to strangers, so it knows only what to order"},
	{"internal/daemon/runner", imports("daemon/ipc hook hook/template config/settings"), "runs hooks and templates as their own user, and knows only what to run"},
	{"internal/daemon/bgp", imports("daemon/ipc config/settings admin/status"), "talks to routers without any right, and knows only which VIPs to announce"},
	{"internal/daemon/ipc", imports("sys/netlist config/settings admin/status sys/profile"), "messages between a balancer's processes"},

	{"internal/agent", imports("sys/hostnet sys/sockdiag sys/program membership vip config config/settings agent/protocol agent/httpprobe agent/syslog discovery/traefik lbcore/check sys/profile"), "runs beside an app; of a balancer's code it needs only the health checks"},
	{"internal/agent/httpprobe", nil, "the client of a rehearsal"},
	{"internal/agent/syslog", nil, "sends lines to a collector, for agents and for the access log"},
	{"internal/agent/witness", imports("election"), "only votes: it has no way to command a balancer"},
	{"internal/agent/protocol", nil, "agents and balancers both import it, and neither the other"},

	{"internal/forward", imports("election admin/status forward/handover forward/dsr forward/nat forward/slots sys/nft"), "plans from the election's status, and applies the plan to the three kinds of table"},
	{"internal/forward/handover", imports("sys/cursor sys/hostnet sys/sockdiag sys/nft forward/slots forward/segment forward/conntrack"), "tables towards peers; who gets a client is decided elsewhere"},
	{"internal/forward/blocks", imports("sys/nft"), "the table that refuses blocked clients; who is blocked is decided elsewhere"},
	{"internal/forward/dsr", imports("sys/hostnet sys/nft forward/slots forward/segment"), "tables towards backends; who gets a client is decided elsewhere"},
	{"internal/forward/conntrack", nil, "reads and changes the kernel's connection tracking entries"},
	{"internal/forward/nat", imports("sys/hostnet sys/nft sys/sockdiag forward/slots forward/conntrack forward/handover"), "tables that translate addresses; which backends are up is decided elsewhere"},
	{"internal/forward/ctsync", imports("sys/alarm forward/conntrack admin/status"), "copies those entries between balancers, by messages that others carry"},
	{"internal/forward/segment", nil, "builds and reads TCP segments"},
	{"internal/forward/slots", nil, "pure: which balancer a client belongs to depends on names and weights alone"},

	{"internal/discovery", nil, "the interface of a source of backends"},
	{"internal/discovery/dns", imports("discovery"), "a source"},
	{"internal/discovery/traefik", imports("config/settings lbcore/route lbcore/password"), "pure: labels mean the same to agents and to all balancers"},
	{"internal/discovery/consul", imports("discovery config/settings admin/status"), "a source"},

	{"internal/config/accepted", nil, "keeps files, and does not know what they mean"},
	{"internal/config", imports("config/accepted sys/mount election sys/iproute sys/netlist sys/textfile sys/lazyregexp config/settings lbcore/route lbcore/check lbcore/option lbcore/password"), "values are checked by the code that will use them"},
	{"internal/config/settings", imports("lbcore/route lbcore/check lbcore/option"), "what the processes are told; rules, checks and options are passed as they are"},

	{"internal/admin/status", nil, "the same between processes, on the control socket and in the metrics"},
	{"internal/admin/api", imports("config/settings admin/status lbcore/route sys/profile sys/textfile"), "the control socket; rules are passed as they are"},
	{"internal/admin/web", nil, "the status page is handed what it shows"},
	{"internal/admin/diagnose", imports("admin/status admin/timeline config config/settings membership"), "pure: interprets the status; it asks the schema which keys need a restart, and membership how apps are named"},
	{"internal/admin/metrics", imports("election admin/diagnose admin/status admin/haproxyapi"), "shows to Prometheus what the status shows to people"},
	{"internal/admin/timeline", imports("admin/status"), "stores what happened"},
	{"internal/admin/haproxyapi", imports("config/settings admin/status admin/api lbcore/password"), "the status and the commands, in HAProxy's words"},

	{"internal/hook", imports("sys/program"), "runs a program within bounds"},
	{"internal/hook/template", imports("sys/textfile"), "knows what a template sees, and not where that comes from"},

	{"internal/tools/color", nil, "colours in a terminal"},
	{"internal/tools/compare", imports("tools/importer tools/importer/draft tools/importer/haproxy tools/importer/report lab sys/lazyregexp sys/plural"), "runs the old program and the new one side by side, from outside"},
	{"internal/tools/demo", imports("lab lbcore tools/color tools/minilb"), "what it prints is observed from outside, never asked of the daemons"},
	{"internal/tools/display", imports("sys/netlist admin/api admin/timeline admin/diagnose admin/status sys/plural tools/color tools/doctor tools/shortname"), "prints what balancers report, and decides nothing"},
	{"internal/tools/doctor", imports("sys/hostnet sys/sockdiag sys/container sys/nft lbcore/check admin/diagnose admin/status"), "examines the machine and its backends; what a balancer reports is left to the diagnosis"},
	{"internal/tools/doctor/collect", imports("sys/hostnet admin/api admin/diagnose admin/status agent config config/settings discovery/traefik tools/doctor lbcore/check"), "keeps the configuration and the agent out of the doctor"},
	{"internal/tools/enroll", nil, "hands files to a machine that shows a token, and does not know what they are"},
	{"internal/tools/importer", imports("sys/textfile election config config/settings lbcore/route tools/importer/draft tools/importer/haproxy tools/importer/keepalived tools/importer/report"), "puts the steps of an import in order; its tests read the results"},
	{"internal/tools/importer/draft", imports("election sys/textfile config tools/importer/report"), "writes what config reads, within the same limits"},
	{"internal/tools/importer/haproxy", imports("sys/netlist sys/lazyregexp config config/settings lbcore/check lbcore/option lbcore/password lbcore/route tools/importer/draft tools/importer/report"), "knows nothing of keepalived"},
	{"internal/tools/importer/keepalived", imports("sys/lazyregexp sys/iproute config tools/importer/draft tools/importer/report"), "knows nothing of HAProxy's files"},
	{"internal/tools/importer/report", imports("sys/lazyregexp"), "knows lines and verdicts, but no format"},
	{"internal/tools/minilb", imports("election lbcore membership vip"), "an example to copy, so it needs only the public packages"},
	{"internal/tools/rehearse", imports("admin/api admin/diagnose admin/status agent/httpprobe tools/color config/settings"), "gives commands as an operator does"},
	{"internal/tools/setup", imports("admin/api admin/status config daemon/apply deploy/systemd sys/container sys/statefile sys/textfile tools/color tools/display tools/doctor tools/enroll"), "writes files as apply does, and starts nothing"},
	{"internal/tools/shortname", imports("admin/api admin/status config"), "only reads what a balancer reports"},
	{"internal/tools/webapp", nil, "an app as others write them"},

	{"internal/sys/alarm", nil, "a leaf"},
	{"internal/sys/backoff", nil, "a leaf"},
	{"internal/sys/container", nil, "a leaf"},
	{"internal/sys/connlimit", nil, "a leaf"},
	{"internal/sys/siteid", nil, "a leaf"},
	{"internal/sys/chans", nil, "a leaf"},
	{"internal/sys/checksum", nil, "a leaf"},
	{"internal/sys/phrase", nil, "a leaf"},
	{"internal/sys/subnets", nil, "a leaf"},
	{"internal/sys/keytls", nil, "a leaf"},
	{"internal/sys/lazyregexp", nil, "a leaf"},
	{"internal/sys/limits", nil, "a leaf"},
	{"internal/sys/trim", nil, "a leaf"},
	{"internal/sys/fair", nil, "a leaf"},
	{"internal/sys/logformat", nil, "a leaf"},
	{"internal/sys/logqueue", nil, "a leaf"},
	{"internal/sys/mount", nil, "a leaf"},
	{"internal/sys/netlist", imports("sys/textfile"), "reads and holds lists of networks, in the same way for all"},
	{"internal/sys/program", nil, "a leaf"},
	{"internal/sys/nft", nil, "a leaf"},
	{"internal/sys/certchain", nil, "a leaf"},
	{"internal/sys/plural", nil, "a leaf"},
	{"internal/sys/profile", nil, "a leaf"},
	{"internal/sys/rawudp", nil, "a leaf"},
	{"internal/sys/reqlog", nil, "a leaf"},
	{"internal/sys/cursor", nil, "a leaf"},
	{"internal/sys/sockdiag", nil, "a leaf"},
	{"internal/sys/statefile", nil, "a leaf"},
	{"internal/sys/textfile", nil, "a leaf"},
	{"internal/sys/hostnet", nil, "a leaf"},
	{"internal/sys/iproute", imports("sys/hostnet"), "changes routes"},

	{"internal/lab", imports("sys/nft"), "builds networks, and knows nothing of the product"},

	{"internal/test/acmetest", nil, "a certificate authority for tests"},
	{"internal/test/arch", nil, "reads the others as text"},
	{"internal/test/bench", imports("lab test/certtest test/databases test/kit test/sessions test/testenv"), "measures processes, so it needs none of their packages"},
	{"internal/test/certtest", nil, "issues certificates"},
	{"internal/test/configtest", imports("config"), "draws configurations from the schema"},
	{"internal/test/databases", imports("lab test/doctest test/kit test/testenv"), "runs real clusters behind the processes, as the recipes say"},
	{"internal/test/delivery", nil, "tests files, packages and the systems made of them"},
	{"internal/test/doctest", nil, "reads the documents for tests that hold them to what they say"},
	{"internal/test/e2e", imports("lab test/kit test/kit/rig test/sessions forward/handover forward/dsr sys/nft config"), "tests processes; of their packages it needs only the lists of a host's sockets and tables, and what a start would read"},
	{"internal/test/guest", nil, "boots another kernel, and knows the tests only as programs"},
	{"internal/test/ipctest", imports("daemon/ipc config/settings test/testenv"), "plays a process of a balancer"},
	{"internal/test/kit", imports("lab vip test/certtest test/testenv"), "a site, its faults and its clients, alike for Tandem and its peers"},
	{"internal/test/kit/rig", imports("lab config config/accepted forward/conntrack test/acmetest test/doctest test/labtest test/pinned test/testenv"), "drives processes for e2e, and reads their files and tracked connections"},
	{"internal/test/labtest", imports("lab test/testenv"), "ends a test that cannot have a lab"},
	{"internal/test/mutate", nil, "runs tests against a changed source"},
	{"internal/test/reachtest", imports("admin/status daemon/keeper/reach"), "hosts whose firewall is a function"},
	{"internal/test/statustest", imports("admin/status"), "example reports"},
	{"internal/test/pinned", nil, "compares with what a release has promised"},
	{"internal/test/predictions", imports("admin/diagnose admin/status election daemon/keeper/reach daemon/keeper/readiness"), "holds the diagnosis to the rules whose results it predicts"},
	{"internal/test/sessions", imports("lab test/testenv"), "runs real clients and servers, and knows nothing of the product"},
	{"internal/test/simulation", imports("election daemon/keeper/readiness forward forward/handover forward/dsr forward/slots forward/nat forward/ctsync forward/conntrack"), "runs the pure parts together"},
	{"internal/test/testenv", nil, "waits for a condition, and ends a test that lacks something"},
}

// partOf returns the innermost part that a folder belongs to, or nil.
func partOf(dir string) *part {
	var found *part
	for i := range parts {
		if under(dir, parts[i].name) && (found == nil || under(parts[i].name, found.name)) {
			found = &parts[i]
		}
	}
	return found
}

func TestEachPackageHasImportRules(t *testing.T) {
	for _, f := range tree(t) {
		if partOf(f.dir) == nil {
			t.Errorf("%s: %s has no import rules; give it a line in internal/test/arch/arrows_test.go, with what it may import and why", f.path, f.dir)
		}
	}
}

func TestImportsFollowTheArrows(t *testing.T) {
	for _, f := range tree(t) {
		from := partOf(f.dir)
		for imported := range f.imports {
			dir, mine := ours(imported)
			if !mine || from == nil || allowed(f, from, dir) {
				continue
			}
			may := "nothing of ours"
			if len(from.may) > 0 {
				may = strings.Join(from.may, ", ")
			}
			t.Errorf("%s imports %s, but %s may import %s: %s", f.path, dir, from.name, may, from.why)
		}
	}
}

func TestEachArrowIsNeeded(t *testing.T) {
	used := make(map[[2]string]bool)
	for _, f := range tree(t) {
		for imported := range f.imports {
			if dir, mine := ours(imported); mine && partOf(f.dir) != nil && partOf(dir) != nil {
				used[[2]string{partOf(f.dir).name, partOf(dir).name}] = true
			}
		}
	}
	for _, p := range parts {
		for _, to := range p.may {
			if !used[[2]string{p.name, to}] {
				t.Errorf("%s may import %s, and does not", p.name, to)
			}
		}
	}
}

// forAll are the small leaves that every part but election may import.
var forAll = []string{"internal/sys/backoff", "internal/sys/certchain", "internal/sys/chans", "internal/sys/checksum", "internal/sys/connlimit", "internal/sys/fair", "internal/sys/limits", "internal/sys/logformat", "internal/sys/logqueue", "internal/sys/phrase", "internal/sys/plural", "internal/sys/reqlog", "internal/sys/siteid", "internal/sys/statefile", "internal/sys/subnets", "internal/sys/trim"}

// allowed tells whether a file of a part may import a package of this module. Any test may import testenv to report
// what its machine lacks. Tests that need their own network may import the lab, but only from an external test package.
// So the lab never becomes a dependency of the code under test.
func allowed(f *file, from *part, dir string) bool {
	to := partOf(dir)
	if to == nil {
		return false
	}
	if to == from || slices.Contains(forAll, to.name) && from.name != "election" || slices.Contains(from.may, to.name) {
		return true
	}
	forTests := []string{"internal/test/testenv", "internal/test/labtest", "internal/test/doctest", "internal/test/acmetest", "internal/test/configtest", "internal/test/certtest", "internal/test/ipctest", "internal/test/mutate", "internal/test/pinned", "internal/test/reachtest", "internal/test/statustest", "vip/viptest"}
	return f.test && slices.Contains(forTests, to.name) || f.external() && to.name == "internal/lab"
}

// If the table allowed too much, the test above would be worthless.
func TestTheRuleRefusesWhatItShould(t *testing.T) {
	inside, outside := &file{pkg: "vip", test: true}, &file{pkg: "vip_test", test: true}
	for _, c := range []struct {
		f        *file
		from, to string
		want     bool
	}{
		{&file{}, "election", "membership", false},
		{&file{}, "vip", "internal/lab", false},
		{inside, "vip", "internal/lab/client", false},
		{outside, "vip", "internal/lab/client", true},
		{outside, "vip", "election", false},
		{inside, "vip", "internal/test/testenv", true},
		{&file{}, "vip", "internal/test/testenv", false},
		{&file{}, "internal/daemon/keeper", "lbcore", false},
		{&file{}, "internal/daemon/keeper", "vip", true},
		{&file{}, "lbcore", "lbcore/internal/http1", true},
		{&file{}, "internal/tools/demo", "internal/admin/api", false},
		{&file{}, "internal/tools/demo", "internal/unknown", false},
	} {
		if got := allowed(c.f, partOf(c.from), c.to); got != c.want {
			t.Errorf("%s → %s: %v, want %v", c.from, c.to, got, c.want)
		}
	}
	if partOf("electionx") != nil || partOf("lbcore/internal/http1").name != "lbcore" {
		t.Error("a folder was given to the wrong part")
	}
}
