package rehearse

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/agent/httpprobe"
	"github.com/tandem-lb/tandem/internal/sys/reqlog"
)

// prober is what a user of the site sees. The best probe runs on the machine of an app, where the app's agent does the
// requests. Without such an agent, this balancer does them. But it sees nothing of the network while it has the VIP
// itself.
type prober struct {
	pair  Pair
	query api.Probe        // by an agent
	own   *httpprobe.Probe // nil: an agent visits

	all      []reqlog.Request
	now      time.Duration // the probe's clock at its last report
	complete time.Duration
	polled   time.Time
	resumed  time.Duration // the probe was paused until then
}

const (
	pollTimeout = time.Second      // for one answer
	lostAfter   = 15 * time.Second // without any answer
	// fullBatch: if an answer reports fewer requests than this, there are no more to fetch. Otherwise an agent would
	// report more at once.
	fullBatch = 100
)

// newProber finds a probe and starts it. run keeps a probe on this host going until its context ends.
func newProber(ctx context.Context, pair Pair, c status.Cluster, s targets, page *url.URL, at netip.AddrPort, run func(func(context.Context))) (v *prober, why string) {
	v = &prober{pair: pair, query: api.Probe{ID: make([]byte, 16), URL: page.String(), At: at}}
	rand.Read(v.query.ID)
	agents := probeAgents(c, s)
	why = "no agent runs on another machine"
	for _, agent := range agents[:min(len(agents), 3)] {
		v.query.Agent = agent
		err := v.poll(ctx)
		if err == nil {
			return v, ""
		}
		why = err.Error()
	}
	v.query.Agent, v.own = "", httpprobe.New(page, at)
	run(v.own.Run)
	return v, why
}

// probeAgents returns agents on machines that are not balancers. Agents whose apps the rehearsal does not touch come
// first.
func probeAgents(c status.Cluster, s targets) (all []string) {
	own, _ := c.Find(c.Node)
	if own.Status == nil {
		return nil
	}
	balancer := map[netip.Addr]bool{}
	for _, v := range c.Nodes {
		balancer[v.Addr.Addr()] = true
	}
	var disturbed []string
	for _, m := range own.Status.Members {
		switch {
		case m.Role != "agent" || m.State != status.MemberAlive || balancer[m.Addr.Addr()]:
		case strings.Contains(s.backend+" "+s.agent+" ", "/"+m.Name+" "), strings.Contains(s.backend+s.agent, "/"+m.Name+":"):
			disturbed = append(disturbed, m.Name)
		default:
			all = append(all, m.Name)
		}
	}
	return append(all, disturbed...)
}

// poll fetches the requests that have ended since the last look.
func (v *prober) poll(ctx context.Context) error {
	if v.own != nil {
		batch := v.own.Since(v.query.After, 1<<20)
		v.query.After = batch.Next
		v.all, v.now, v.complete, v.polled = append(v.all, batch.Requests...), batch.Now, batch.Settled, time.Now()
		return nil
	}
	for {
		bound, cancel := context.WithTimeout(ctx, pollTimeout)
		batch, err := v.pair.Probe(bound, v.query)
		cancel()
		if err != nil {
			return err
		}
		for _, r := range batch.Requests {
			v.all = append(v.all, reqlog.Request{Due: r.Due, Start: r.Due, End: r.End, Code: r.Code, Fail: reqlog.Kind(r.Fail)})
		}
		v.query.After, v.now, v.complete, v.polled = batch.Next, batch.Now, batch.Settled, time.Now()
		if len(batch.Requests) < fullBatch {
			return nil
		}
	}
}

// by returns the name of the probe's machine.
func (v *prober) by(here string) string {
	if v.own != nil {
		return here
	}
	return v.query.Agent
}

func (v *prober) clock() time.Duration { return v.now + time.Since(v.polled) }

// measurement is what a user saw in a period of time.
type measurement struct {
	Requests int
	Failed   int
	Gap      time.Duration // the longest time without a good answer
	Codes    map[int]int
}

// A gap between two good answers counts as an outage only if it is longer than these. A busy host causes a short gap
// now and then. During an expected takeover, the limit is lower.
const (
	minOutage  = 10 * httpprobe.Every
	resolution = 3 * httpprobe.Every
)

func (v *prober) measure(from, to time.Duration) measurement {
	w := reqlog.Window{From: from, To: to}
	tally := reqlog.Count(v.all, w)
	s := measurement{Requests: tally.Requests, Failed: tally.Failed, Codes: map[int]int{}}
	s.Gap = reqlog.Outage(v.all, w, min(v.complete, to)).Length()
	for _, r := range v.all {
		if w.Has(r.End) && r.Code != 0 {
			s.Codes[r.Code]++
		}
	}
	return s
}

// pause pauses the probe on this host, or resumes it.
func (v *prober) pause(on bool) {
	v.own.Pause(on)
	if !on {
		v.resumed = v.clock()
	}
}

// silence returns how long there had been no good answer at the probe's last report. While the probe is paused, no
// answers can come.
func (v *prober) silence() time.Duration {
	last := v.resumed
	for _, r := range v.all {
		if r.Good() {
			last = max(last, r.End)
		}
	}
	return v.now - last
}

// lost says why nothing is known about the site.
func (v *prober) lost() error {
	if d := time.Since(v.polled); d > lostAfter {
		return fmt.Errorf("%s, which probes the site, has not reported for %v", v.query.Agent, short(d))
	}
	return nil
}
