package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
	"github.com/tandem-lb/tandem/internal/lab/fault"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// Options of [Run].
type Options struct {
	JSON bool // print one JSON object to out and nothing else; progress goes to errOut
	Keep bool // leave everything running after the faults until ctx ends

	// In provides the commands of Keep, one per line; nil: none.
	In io.Reader
	// Exe is the tandem binary that runs in the hosts; default: this very program.
	Exe string

	// faults selects some of the faults, for tests; nil: all.
	faults []string
	// afterFault is called right after each fault, for tests.
	afterFault func(s *demoSite, fault string) error
}

const (
	startMax = 20 * time.Second // until the site serves
	// warmUp is the time before the first fault. The reader sees normal operation, and a backup that
	// has heard an active for so long fails over as quickly as it always will
	// (election.DefaultNewFor).
	warmUp    = 5 * time.Second
	settleMax = 3 * time.Second // until a window's requests have ended
)

// Run builds the network, starts everything, injects the faults and prints the
// result to out. It must be called inside a lab (lab.Enter).
//
// ok means that everything was as promised. An error means that the demo could not
// be carried out. Run has then written what failed, and the daemons' last lines, to
// errOut, unless the machine was too busy. With Options.JSON it always prints the
// object, unless ctx has ended. Everything that Run started has ended when it returns:
// within 40 s on a quiet machine, or with Keep after ctx has ended or "quit".
func Run(ctx context.Context, opt Options, out, errOut io.Writer) (ok bool, err error) {
	human := out
	if opt.JSON {
		human = errOut
	}
	r := &runner{opt: opt, view: view{w: human, ink: color.To(human)}}
	r.report = Report{Balancers: len(balancers), Backends: len(apps)}
	err = r.run(ctx)
	if ctx.Err() != nil {
		err = errors.New("interrupted; all that was started has ended")
	}
	busy := r.report.onlyBusy(err)
	if busy && err != nil {
		err, _ = errors.AsType[tooBusy](err) // which fault it has hit does not matter
	}
	r.report.OK = err == nil && len(r.report.Verdict()) == 0
	if r.site != nil && ctx.Err() == nil && !r.report.OK && !busy {
		r.explain(errOut)
	}
	if err == nil {
		r.view.table(r.report)
	}
	if opt.JSON && ctx.Err() == nil {
		if werr := r.report.writeJSON(out); err == nil {
			err = werr
		}
	}
	if err == nil && opt.Keep {
		err = r.keep(ctx)
	}
	if r.site != nil {
		if cerr := r.site.Close(); err == nil {
			err = cerr
		}
	}
	return r.report.OK, err
}

// runner is one run of the demo.
type runner struct {
	opt    Options
	view   view
	site   *demoSite
	report Report

	windows   []window
	printedAt time.Duration // when the last live line was printed
	victim    *machine      // of the last fault
	undo      fault.Undo    // ends that fault
}

func (r *runner) run(ctx context.Context) (err error) {
	r.view.topology()
	if r.site, err = build(ctx, r.opt.Exe); err != nil {
		return err
	}
	s := r.site
	r.progress("the network is ready: %d hosts on one switch", len(s.machines)+1)
	s.Observe(s.Machines...)
	if err := s.start(); err != nil {
		return err
	}
	r.progress("started: tandem lb in %d hosts, tandem agent and an app in %d", len(balancers), len(apps))
	if err := r.untilServed(ctx); err != nil {
		return err
	}
	stopBrowsers := s.startBrowsers(ctx)
	defer func() { r.countClicks(stopBrowsers(client.SlowClick)) }()
	if _, err := s.wait(ctx, nil, warmUp, warmUp, r.tick); err != nil {
		return err
	}
	faults := r.opt.faults
	if faults == nil {
		faults = Faults
	}
	for _, name := range faults {
		if err := r.inject(ctx, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// untilServed waits until every app listens, both balancers serve, one of them is active, and
// all apps answer.
func (r *runner) untilServed(ctx context.Context) error {
	s := r.site
	var list []expectation
	for _, m := range s.machines[len(balancers):] {
		list = append(list, expectation{
			fmt.Sprintf("%s to listen on port %d", m.name, appPort),
			func() bool { return m.listens(appPort) },
		})
	}
	list = append(list, s.served(appsWithout())...)
	for _, lb := range s.machines[:len(balancers)] {
		list = append(list, s.serves(lb))
	}
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	missing, err := s.wait(ctx, list, 0, startMax, func() {
		for _, m := range s.machines {
			if !m.running() {
				giveUp(fmt.Errorf("tandem %s in %s ended unexpectedly: %v", m.args[0], m.name, m.proc.Wait()))
			}
		}
	})
	if err != nil {
		return err
	}
	if missing != "" {
		return fmt.Errorf("the site did not come up: waited %v in vain for %s", startMax, missing)
	}
	active, err := r.untilOneIsActive(ctx)
	if err != nil {
		return err
	}
	r.progress("the site serves from %d apps, %s is active", len(apps), active)
	r.printedAt = s.Log.Now() // earlier answers are not news
	return nil
}

// inject carries out one fault, and adds its results to the report.
func (r *runner) inject(ctx context.Context, name string) error {
	s := r.site
	active, err := r.untilOneIsActive(ctx)
	if err != nil {
		return err
	}
	step := steps[name]
	if step.toApp {
		r.victim = find(s.machines, apps[0].name)
	} else if step.fault != nil {
		r.victim = find(s.machines, active)
	}
	if r.victim == nil {
		return errors.New("not exactly one host is active")
	}
	over := s.overcome(step, r.victim)
	if s.Log.Now()-r.printedAt >= 100*time.Millisecond {
		r.live() // so that no line covers the time both before and after the fault
	}
	r.view.fault(s.Log.Now(), name, fmt.Sprintf(step.does, r.victim.name))
	w := window{name: name, from: s.Log.Now(), before: active}
	if step.fault != nil {
		r.undo, err = step.fault(fault.Target{Victim: r.victim.host()})
	} else {
		err = r.undo()
	}
	if err != nil {
		return err
	}
	if r.opt.afterFault != nil {
		if err := r.opt.afterFault(s, name); err != nil {
			return err
		}
	}
	enough := expectation{fmt.Sprint(requestsMin, " requests"), func() bool {
		return client.Count(s.Log.Since(w.from), client.Window{From: w.from, To: s.Log.Now()}).Requests >= requestsMin
	}}
	if w.waited, err = s.wait(ctx, append(over, enough), windowMin, windowMax, r.tick); err != nil {
		return err
	}
	w.calm = s.Log.Now()
	settled := []expectation{{"the last requests to end", func() bool { return s.Log.Settled() >= w.calm }}}
	missing, err := s.wait(ctx, settled, faultGap, settleMax, r.tick)
	if err != nil {
		return err
	}
	if w.after, err = r.untilOneIsActive(ctx); err != nil {
		return err
	}
	w.until, w.waited = s.Log.Now(), cmp.Or(w.waited, missing)
	r.windows, r.report.Faults = append(r.windows, w), append(r.report.Faults, s.measure(w))
	if w.waited != "" {
		r.progress("%s", r.view.ink.Red("waited in vain for "+w.waited))
	}
	return nil
}

// untilOneIsActive waits a little for an owner, whose last answer may be late on a busy machine. It returns "" if
// none comes.
func (r *runner) untilOneIsActive(ctx context.Context) (active string, err error) {
	known := []expectation{{"one host to be active", func() bool {
		active = r.site.Owner()
		return active != ""
	}}}
	_, err = r.site.wait(ctx, known, 0, settleMax, r.tick)
	return active, err
}

// tick prints a live line once a second.
func (r *runner) tick() {
	if r.site.Log.Now()-r.printedAt >= time.Second {
		r.live()
	}
}

// live prints what the client has seen since the last such line.
func (r *runner) live() {
	now := r.site.Log.Now()
	r.view.live(now, now-r.printedAt, r.site.Log.Since(r.printedAt), r.site.Owner())
	r.printedAt = now
}

func (r *runner) progress(format string, args ...any) {
	at := time.Duration(0)
	if r.site != nil {
		at = r.site.Log.Now()
	}
	r.view.progress(at, format, args...)
}

// The network of the demo.
var (
	vip          = netip.MustParseAddr("192.168.42.42")
	clientAddr   = netip.MustParsePrefix("192.168.42.100/24")
	observerAddr = netip.MustParseAddr("192.168.42.250") // sender of the questions for the VIP; no host has it
)

const (
	sitePort   = 80
	appPort    = 3000
	statusPort = 1936
)

// role describes a host with daemons.
type role struct {
	name string
	addr netip.Prefix
	args []string // of tandem, in that host
}

var balancers, apps = plan()

func plan() (lbs, webs []role) {
	lbs = []role{{name: "lb1", addr: netip.MustParsePrefix("192.168.42.11/24")}, {name: "lb2", addr: netip.MustParsePrefix("192.168.42.12/24")}}
	var join []string
	for _, r := range lbs {
		join = append(join, r.addr.Addr().String())
	}
	for i := range lbs {
		lbs[i].args = []string{"lb", "--vip", vip.String(), "--join", strings.Join(join, ","), "--listen", ":80", "--pool", "web"}
	}
	for i, name := range []string{"web1", "web2", "web3"} {
		webs = append(webs, role{
			name: name,
			addr: netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 168, 42, byte(21 + i)}), 24),
			args: []string{
				"agent", "--pool", "web", "--port", "3000", "--join", vip.String(),
				"--", "/proc/self/exe", "webapp", "--listen", ":3000", "--name", name,
			},
		})
	}
	return lbs, webs
}

// appsWithout returns the names of all apps except these.
func appsWithout(missing ...string) []string {
	var out []string
next:
	for _, r := range apps {
		for _, m := range missing {
			if r.name == m {
				continue next
			}
		}
		out = append(out, r.name)
	}
	return out
}
