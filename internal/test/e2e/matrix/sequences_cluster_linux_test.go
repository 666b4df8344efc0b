package matrix

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/dsr"
	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/kit"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// cluster is a cell of the matrix that undergoes a sequence. Its VIPs serve HTTP on port 80 and an echo through the
// proxy. The first VIP may also serve the echo at layer 4.
type cluster struct {
	*cell
	vips     []netip.Addr // one for each group
	layer4   string       // "nat", "forward" or ""
	faults   []openFault  // in force
	stopping *lab.Process // the keeper that was last told to stop
	edits    int          // of files, so far
	audit    kit.Audit
}

type openFault struct {
	lb    string
	part  fault.Part
	until time.Time
	undo  func()
}

const proxiedPort, layer4Port = 5432, 7000

func newCluster(t *testing.T, q sequence) *cluster {
	t.Helper()
	rig.RequireProgram(t, "nft", "nftables")
	c := &cluster{}
	for _, mode := range []string{"nat", "forward"} {
		if q.has(mode) {
			c.layer4 = mode
		}
	}
	m := mode{frontend: cmp.Or(c.layer4, "http"), spread: q.has("spread"), safety: q.has("safety"), vrrp: q.has("vrrp")}
	c.cell = buildCell(t, m, surroundings{back: q.has("two-networks"), three: q.has("three")})
	c.vips = []netip.Addr{c.vip}
	more := "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n[pool.web]\nbackends = " + c.backendList() + "\n" +
		fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\nmode = \"tcp\"\npool = \"echo\"\n", proxiedPort) +
		"[pool.echo]\nbackends = " + strings.ReplaceAll(c.backendList(), ":80", fmt.Sprint(":", layer4Port)) + "\n"
	if c.layer4 != "" {
		more += fmt.Sprintf("[[frontend]]\nlisten = \"%v:%d\"\npool = \"echo\"\n", rig.VIP, layer4Port) + rig.Mode(c.layer4)
	}
	if q.has("groups") {
		c.vips = append(c.vips, c.vip.Next())
		more += fmt.Sprintf("[[vip]]\naddress = \"%v\"\ngroup = \"second\"\ninterface = \"eth0\"\nspread = %v\n", c.vip.Next(), c.spread)
	}
	conf, _, _ := strings.Cut(c.Conf, "[[frontend]]")
	conf = strings.Replace(conf, "[proxy]\n", "[proxy]\norphan_time = \"10m\"\n", 1) // a starved machine may take long to start a keeper
	if q.applies() {
		more += "[control]\nstate_dir = \"/run/state\"\n" // for the history; each host has its own /run
		if conf = strings.Replace(conf, "[cluster]\n", "[cluster]\napply = true\n", 1); !c.safety {
			conf = strings.Replace(conf, "[cluster]\n", fmt.Sprintf("[cluster]\nbalancer_key_file = %q\n", c.KeyFile("balancer.key", rig.Key('a'))), 1)
		}
	}
	if c.Conf = conf + more; q.has("preempt") {
		c.Conf = strings.ReplaceAll(c.Conf, "[[vip]]\n", "[[vip]]\npreempt = true\n") + "[node.lb1]\npriority = 150\n"
	}
	for _, name := range cellBackends {
		c.serveEcho(name)
	}
	for _, lb := range c.balancers {
		c.Must(os.Mkdir(filepath.Join(c.dir, lb), 0o755))
		rig.Write(t, c.fileOf(lb), c.Conf)
		c.shortenTimeouts(lb)
	}
	return c
}

// fileOf returns a balancer's own file, which 'tandem apply' replaces.
func (c *cluster) fileOf(lb string) string { return filepath.Join(c.dir, lb, "tandem.toml") }

func (c *cluster) startBalancer(lb string) { c.Start(lb, "lb", "--config", c.fileOf(lb)) }

// edit gives a setting in a balancer's file a value that it has not had. A reload can change it.
func (c *cluster) edit(lb string) {
	text, err := os.ReadFile(c.fileOf(lb))
	c.Must(err)
	c.edits++
	pool := regexp.MustCompile(`\[pool\.web\]\n(server_timeout.*\n)?`)
	rig.Write(c.T, c.fileOf(lb), pool.ReplaceAllString(string(text), fmt.Sprintf("[pool.web]\nserver_timeout = \"%ds\"\n", 30+c.edits)))
}

// boot does what a balancer's operating system does before it starts Tandem.
func (c *cluster) boot(lb string) {
	c.prepareBalancer(lb)
	c.shortenTimeouts(lb)
}

// shortenTimeouts makes the kernel forget in seconds what it would otherwise forget in five minutes.
func (c *cluster) shortenTimeouts(lb string) {
	if c.layer4 == "nat" {
		// The settings exist only once a rule has made the kernel load their module.
		c.Nft(lb, "table inet load { chain c { ct state new; }; }\ndelete table inet load\n")
		c.sysctl(lb, map[string]string{"netfilter/nf_conntrack_tcp_timeout_unacknowledged": "10", "netfilter/nf_conntrack_tcp_timeout_max_retrans": "10"})
	}
}

func (c *cluster) firstBackend() string {
	address, _, _ := strings.Cut(strings.Trim(c.backendList(), `["`), ":")
	return fmt.Sprintf("echo/%s:%d", address, layer4Port)
}

func (c *cluster) harmed(lb string, part fault.Part) bool {
	return slices.ContainsFunc(c.faults, func(f openFault) bool { return f.lb == lb && f.part == part })
}

// operator returns a balancer on which a command can be typed, if there is one.
func (c *cluster) operator() string {
	i := slices.IndexFunc(c.balancers, func(lb string) bool { return !c.harmed(lb, fault.InHost) && !c.harmed(lb, fault.InNetwork) })
	return c.balancers[max(i, 0)]
}

// typeIn runs a command, which Tandem may refuse.
func (c *cluster) typeIn(lb string, args ...string) {
	if !c.harmed(lb, fault.InHost) {
		out, err := c.Tandem(lb, args...)
		c.T.Logf("%s$ tandem %s: %s (%v)", lb, strings.Join(args, " "), strings.TrimSpace(out), err)
	}
}

// endFaults undoes the faults that are due. Then it starts the keepers that have ended, as systemd would.
func (c *cluster) endFaults(due func(openFault) bool) {
	c.faults = slices.DeleteFunc(c.faults, func(f openFault) bool {
		if !due(f) {
			return false
		}
		f.undo()
		return true
	})
	for _, lb := range c.balancers {
		select {
		case <-c.Procs[lb].Done():
			if !c.harmed(lb, fault.InHost) {
				c.startBalancer(lb)
			}
		default:
		}
	}
}

// pause lets time pass, in which faults end.
func (c *cluster) pause(d time.Duration) {
	for end := time.Now().Add(d); ; time.Sleep(10 * time.Millisecond) {
		if c.endFaults(func(f openFault) bool { return time.Now().After(f.until) }); time.Now().After(end) {
			return
		}
	}
}

// undergo starts the cluster and runs a sequence. It returns what was lost, or has not healed.
func (c *cluster) undergo(q sequence) error {
	if err := c.keepConnections(q); err != nil {
		return err
	}
	if c.vrrp {
		if err := c.eventually(c.oneSideServes); err != nil {
			return err
		}
	}
	if err := c.tryClaims(q); err != nil {
		return err
	}
	active, err := c.heal()
	if err != nil {
		return err
	}
	return c.proveSpare(active)
}

// keepConnections is the first part of undergo. It returns what was lost.
func (c *cluster) keepConnections(q sequence) error {
	for _, lb := range c.balancers {
		c.startBalancer(lb)
	}
	c.untilSteady()
	victim, err := c.heal()
	if err != nil {
		return err
	}
	if !q.onActive {
		victim = c.besides(victim)[0]
	}
	held := c.hold(q.cost())
	defer held.close()
	endAudit := c.auditStatus()
	for _, m := range q.moves {
		lb := victim
		if m.toOther {
			lb = c.besides(victim)[0]
		}
		if m.toPartner {
			lb = cellPartner
		}
		if m.anywhere || !c.harmed(lb, fault.InHost) && !c.harmed(lb, m.part) {
			c.T.Logf("%s: %s, victim %s", time.Now().Format("15:04:05.000"), m.name, lb)
			if undo := m.do(c, lb); m.part != "" {
				c.faults = append(c.faults, openFault{lb, m.part, time.Now().Add(m.lasts), undo})
			}
		}
		c.pause(m.pause)
	}
	c.endFaults(func(openFault) bool { return true })
	return errors.Join(endAudit(), held.check())
}

// heal takes back the operator's commands, waits until the cluster is sound, and returns the first group's active.
func (c *cluster) heal() (active string, wrong error) {
	ctx, cancel := context.WithTimeout(c.T.Context(), testenv.Patience)
	defer cancel()
	testenv.Poll(ctx, func() bool {
		c.pause(0)
		for _, lb := range c.balancers {
			if st, err := c.Status(lb); err == nil && !st.Maint.IsZero() {
				c.typeIn(lb, "maint", "off")
			}
		}
		if c.vrrp {
			if wrong = c.outrankPartner(); wrong != nil {
				return false
			}
		}
		active, wrong = c.sound()
		return wrong == nil
	})
	if wrong == nil {
		_, wrong = c.Tandem(active, "ready", c.firstBackend())
	}
	return active, wrong
}

// sound says what is wrong with a cluster that has no fault.
func (c *cluster) sound() (active string, wrong error) {
	var actives []string // by group
	for _, lb := range c.balancers {
		var st struct{ Groups []rig.GroupState }
		if err := c.GetJSON(lb, "/v1/status", &st); err != nil || len(st.Groups) != len(c.vips) {
			return "", fmt.Errorf("%s has no status: %v", lb, err)
		}
		addrs, err := c.Hosts[lb].Addrs()
		c.Must(err)
		for i, g := range st.Groups {
			if i == len(actives) {
				actives = append(actives, g.Active)
			}
			lossless := 0
			for _, test := range g.SelfTests {
				if test.Lossless {
					lossless++
				}
			}
			hasVIP := slices.ContainsFunc(addrs, func(p netip.Prefix) bool { return p.Addr() == c.vips[i] })
			if g.Active == "" || g.Active != actives[i] || g.State != map[bool]string{true: "active", false: "backup"}[lb == g.Active] || g.Fitness != 255 ||
				g.ForwardError != "" || lossless != len(c.balancers)-1 || g.Spread.On != c.spread || !c.spread && hasVIP != (lb == g.Active) {
				return "", fmt.Errorf("%s is not sound for %v: %+v; it has the VIP: %v", lb, c.vips[i], g, hasVIP)
			}
		}
		if err := c.leftOver(lb, actives); err != nil {
			return "", err
		}
	}
	return actives[0], nil
}

// leftOver says which processes or tables a sound balancer has too many or too few of. Each backup has a standby table.
func (c *cluster) leftOver(lb string, actives []string) error {
	if kinds := c.KindsOf(lb); !slices.Equal(kinds, []string{"control", "lb", "proxy"}) {
		return fmt.Errorf("%s runs %v", lb, kinds)
	}
	want := 0
	for _, active := range actives {
		if active != lb || c.spread {
			want++
		}
	}
	if c.layer4 == "forward" {
		want += len(actives)
	}
	var names []string
	c.eachTable(lb, func(_ *nft.Conn, name string) {
		if strings.HasPrefix(name, handover.TablePrefix) || strings.HasPrefix(name, dsr.TablePrefix) {
			names = append(names, name)
		}
	})
	if len(names) != want {
		return fmt.Errorf("%s has the forward tables %v, want %d", lb, names, want)
	}
	return nil
}

func (c *cluster) eachTable(lb string, f func(conn *nft.Conn, name string)) {
	c.Must(c.Hosts[lb].Do(func() error {
		conn, err := nft.Open()
		if err != nil {
			return err
		}
		tables, err := conn.Tables()
		for _, t := range tables {
			f(conn, t.Name)
		}
		return errors.Join(err, conn.Close())
	}))
}

// untilCopied waits until all balancers know the connections at layer 4. One that is younger than its copy may be lost.
func (c *cluster) untilCopied(conns []net.Conn) {
	c.T.Helper()
	if active := c.group("lb1").Active; c.layer4 == "nat" && active != "" {
		c.UntilCopiedFrom(active, c.besides(active)...)
	}
	if c.layer4 != "forward" {
		return
	}
	for _, lb := range c.balancers {
		c.Until(lb+" knows the forwarded connections", func() (bool, string) {
			known := map[string]bool{}
			c.eachTable(lb, func(conn *nft.Conn, name string) {
				entries, _ := conn.ReadEntries(nft.Netdev, name, fmt.Sprintf("open%d_4", layer4Port)) // other tables have no such map
				for _, e := range entries {
					known[fmt.Sprintf("%v:%d", net.IP(e.Key[:4]), binary.BigEndian.Uint16(e.Key[4:]))] = true
				}
			})
			return !slices.ContainsFunc(conns, func(conn net.Conn) bool {
				return conn.RemoteAddr().(*net.TCPAddr).Port == layer4Port && !known[conn.LocalAddr().String()]
			}), fmt.Sprint(known)
		})
	}
}

// proveSpare cuts the active's power. Connections at layer 4 must live on, and new ones must be served.
func (c *cluster) proveSpare(active string) error {
	held := c.hold(fault.Proxied)
	defer held.close()
	c.faults = append(c.faults, openFault{lb: active, part: fault.InHost})
	c.Must(c.Hosts[active].PowerOff())
	c.hold(fault.Free).close()
	if err := held.check(); err != nil {
		return fmt.Errorf("after the healing, %s lost its power: %w", active, err)
	}
	return nil
}
