package security

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const (
	portsPage   = "../../../../docs/reference/ports.md"
	socketsPage = "../../../../.github/SOCKETS.md"
)

// startWithAllSockets starts a pair with both keys and every kind of socket, and an agent. It returns the active.
func startWithAllSockets(s *rig.Site) (active string) {
	s.T.Helper()
	cert := filepath.Join(s.T.TempDir(), "www.pem")
	rig.TLSFile(s.T, cert, 1)
	gossipKey := s.KeyFile("gossip.key", rig.Key('g'))
	s.Conf = rig.PairConf(fmt.Sprintf("apply = true\nbalancer_key_file = %q\ngossip_key_file = %q", s.KeyFile("key", rig.Key('a')), gossipKey)) + fmt.Sprintf(`
[[vip]]
address = "fd42::42"
[[frontend]]
listen = ":443"
pool = "web"
http3 = true
[frontend.tls]
certificates = [%q]
[[frontend]]
listen = ":8404"
pool = "@stats"
[stats]
socket = "/run/tandem/haproxy.sock"
`, cert)
	s.StartLB("lb1", "lb2")
	s.Start("web1", "agent", "--pool", "web", "--port", "3000", "--join", rig.VIP.String(), "--gossip-key-file", gossipKey, "--socket", "/run/agent.sock",
		"--", os.Getenv(rig.BinaryVar), "webapp", "--listen", ":3000", "--name", "web1")
	s.UntilServedBy("web1")
	active = s.UntilOwnedBy("")
	s.UntilHeard(rig.Other(active), "backup")
	return active
}

// procNet returns the fields of each socket in a table of a host's /proc/net.
func procNet(s *rig.Site, host, table string) (rows [][]string) {
	s.T.Helper()
	var text []byte
	err := s.Hosts[host].Do(func() (err error) {
		text, err = os.ReadFile("/proc/thread-self/net/" + table)
		return err
	})
	if err != nil {
		s.T.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		rows = append(rows, strings.Fields(line))
	}
	return rows[1:]
}

// openSockets returns the sockets on which a host receives, named as in the document.
func openSockets(s *rig.Site, host string) (names []string) {
	const listening, unconnected, loopback, appPort = "0A", "07", "0100007F", 3000
	for _, table := range []string{"tcp", "tcp6", "udp", "udp6"} {
		protocol := strings.ToUpper(table[:3])
		for _, f := range procNet(s, host, table) {
			addr, hex, _ := strings.Cut(f[1], ":")
			port, _ := strconv.ParseUint(hex, 16, 16)
			switch {
			case f[3] != map[string]string{"TCP": listening, "UDP": unconnected}[protocol], port == appPort:
			case port == 80 || port == 443 || port == 8404:
				names = append(names, protocol+" frontend")
			case addr == loopback:
				names = append(names, protocol+" 127.0.0.1")
			case port >= 32768:
				names = append(names, protocol+" random port")
			default:
				names = append(names, fmt.Sprint(protocol, " ", port))
			}
		}
	}
	for _, f := range procNet(s, host, "unix") {
		if len(f) > 7 {
			names = append(names, regexp.MustCompile(`(-[0-9a-f]+)+$`).ReplaceAllString(filepath.Base(f[7]), "-*"))
		}
	}
	for _, f := range procNet(s, host, "packet") {
		if f[3] != "0000" { // without a protocol it only sends
			names = append(names, strings.NewReplacer("0806", "ARP", "86dd", "NDP").Replace(f[3]))
		}
	}
	for _, f := range append(procNet(s, host, "raw"), procNet(s, host, "raw6")...) {
		if _, protocol, _ := strings.Cut(f[1], ":"); protocol != "00FF" { // IPPROTO_RAW only sends
			names = append(names, "raw "+protocol)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

var backquoted = regexp.MustCompile("`([^`]+)`")

// rowsUnder returns the cells of each table row in a section of a page.
func rowsUnder(t *testing.T, file, heading string) (rows [][]string) {
	t.Helper()
	tables, err := doctest.Tables(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range tables[heading] {
		rows = append(rows, row.Cells)
	}
	if len(rows) == 0 {
		t.Fatalf("%s has no table under %q", file, heading)
	}
	return rows
}

// documentedSockets returns the sockets in the first table of socketsPage, of a balancer and of an agent.
func documentedSockets(t *testing.T) (balancer, agent []string) {
	for _, cells := range rowsUnder(t, socketsPage, "Open sockets") {
		sockets, _, _ := strings.Cut(cells[0], "with")
		for _, m := range backquoted.FindAllStringSubmatch(sockets, -1) {
			if strings.Contains(cells[1], "agent") {
				agent = append(agent, m[1])
			}
			if cells[1] != "agent" {
				balancer = append(balancer, m[1])
			}
		}
	}
	slices.Sort(balancer)
	slices.Sort(agent)
	return slices.Compact(balancer), agent
}

func TestTheManualListsEveryPortToOpen(t *testing.T) {
	rows := rowsUnder(t, portsPage, "Ports to open")
	public := regexp.MustCompile(`^(TCP|UDP) (\d+|frontend)$`)
	balancer, agent := documentedSockets(t)
	for _, socket := range slices.Concat(balancer, agent) {
		m := public.FindStringSubmatch(socket)
		if m != nil && !slices.ContainsFunc(rows, func(cells []string) bool {
			return strings.Contains(cells[0], m[1]) && strings.Contains(cells[0], m[2])
		}) {
			t.Errorf("%s lacks %s", portsPage, socket)
		}
	}
}

func TestTheDocumentListsEveryOpenSocket(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	balancer, agent := documentedSockets(t)
	active := startWithAllSockets(s)
	for host, want := range map[string][]string{active: balancer, "web1": agent} {
		s.Until(fmt.Sprintf("%s has the sockets %q", host, want), func() (bool, string) {
			got := openSockets(s, host)
			return slices.Equal(got, want), fmt.Sprintf("%q", got)
		})
	}
}

func TestTheTestsThatTheListOfSocketsNamesExist(t *testing.T) {
	page, err := os.ReadFile("../../../../.github/CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string]bool{}
	for _, m := range regexp.MustCompile("`((?:Test|Fuzz)\\w+)`").FindAllSubmatch(page, -1) {
		missing[string(m[1])] = true
	}
	if len(missing) == 0 {
		t.Fatal("the document names no test")
	}
	declared := regexp.MustCompile(`\nfunc (\w+)\(`)
	err = filepath.WalkDir("../../../..", func(path string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range declared.FindAllSubmatch(text, -1) {
			delete(missing, string(m[1]))
		}
		return err
	})
	if err != nil || len(missing) > 0 {
		t.Errorf("missing: %v; %v", slices.Sorted(maps.Keys(missing)), err)
	}
}

// occupy keeps n connections from a host open, each of which sends first and then nothing. One that is closed is made
// again after a pause. It ends with stop.
func occupy(s *rig.Site, host string, to netip.AddrPort, n int, first []byte) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			for ctx.Err() == nil {
				if conn, err := s.Hosts[host].Dial(ctx, "tcp", to); err == nil {
					release := context.AfterFunc(ctx, func() { conn.Close() })
					conn.Write(first)
					io.Copy(io.Discard, conn)
					release()
					conn.Close()
				}
				select {
				case <-ctx.Done():
				case <-time.After(500 * time.Millisecond):
				}
			}
		})
	}
	stop = func() { cancel(); all.Wait() }
	s.T.Cleanup(stop)
	return stop
}

// occupyPorts fills the status, gossip and keepers' ports at an address, from a host without keys.
func occupyPorts(s *rig.Site, host string, at netip.Addr) (stop func()) {
	const hasLabel, encrypted = "\xf4\x06tandem", "\x0a"
	stream := append(binary.BigEndian.AppendUint32([]byte(hasLabel+encrypted), 20<<20), make([]byte, 19<<20)...)
	stops := []func(){
		occupy(s, host, netip.AddrPortFrom(at, 1936), 100, []byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")),
		occupy(s, host, netip.AddrPortFrom(at, 7946), 20, stream),
		occupy(s, host, netip.AddrPortFrom(at, 7947), 150, nil),
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// While a host without keys fills the ports of the active, its peer restarts and takes the VIP without a lost request,
// and the metrics can be scraped.
func TestAStrangerAtEveryPortKeepsNobodyOut(t *testing.T) {
	s := rig.NewSite(t)
	active := startWithAllSockets(s)
	addr := rig.Place(active).Addrs[0].Addr()
	occupyPorts(s, "web3", addr)
	s.Until("each port reports dropped connections", func() (bool, string) {
		log := s.Logs[active].String()
		return strings.Count(log, "connections are dropped") >= 3, log
	})
	s.Restart(rig.Other(active))
	s.UntilHeard(rig.Other(active), "backup")
	scraper := http.Client{Timeout: testenv.Patience, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(addr, 1936))
	}}}
	tally := s.Load(func() {
		for range 10 {
			resp, err := scraper.Get("http://localhost/metrics")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Error(resp.Status)
			}
		}
		s.Until("the VIP is handed over", func() (bool, string) {
			out, err := s.Tandem(active, "handover")
			return err == nil, fmt.Sprint(out, err)
		})
		s.UntilOwnedBy(rig.Other(active))
	})
	if tally.Failed > 0 {
		t.Errorf("%d requests failed", tally.Failed)
	}
	s.Each(active, func(pid int, args []string) {
		peak, _ := strconv.Atoi(strings.TrimSuffix(testsite.Status(fmt.Sprint("/proc/", pid), "VmHWM:"), " kB"))
		if t.Logf("%s: at most %d MB", args[1], peak>>10); peak == 0 || peak>>10 > 128 {
			t.Errorf("%s took %d MB, want at most 128", args[1], peak>>10)
		}
	})
}
