package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab/client"
)

// A SoakReport is the result of a run of soak, and the form of its --json.
type SoakReport struct {
	Report
	Minutes  float64            `json:"minutes"`
	Seed     uint64             `json:"seed"`
	Done     map[string]int     `json:"done"` // how often each event happened
	Requests int                `json:"requests"`
	Failed   int                `json:"failed"`
	Kinds    map[string]int     `json:"kinds"` // of the failed requests
	Skipped  int                `json:"skipped"`
	Crowd    client.CrowdReport `json:"crowd"`
	Use      []SoakUse          `json:"use"`
}

// A SoakUse is what all processes of one kind use on both balancers. The first value is the median of the run's
// second quarter, when all is warm. The other is that of the last quarter.
type SoakUse struct {
	Process string     `json:"process"`
	MB      [2]float64 `json:"mb"` // of memory of their own
	Files   [2]float64 `json:"open_files"`

	mb, files []float64
}

// grows reports whether the use at the end is higher than garbage collection can explain.
func (u SoakUse) grows() bool {
	return u.MB[1] > 1.2*u.MB[0]+2 || u.Files[1] > u.Files[0]+4
}

const (
	soakPace   = 10 * time.Millisecond // of requests on new connections
	soakRest   = 5 * time.Second       // between two events, at most
	soakSample = 10 * time.Second
)

// soak makes apps join and leave, moves the VIP, and changes the configuration, under a light load. It fails if
// a client did not get everything, or if a process grows.
func soak(ctx context.Context, o options, out, errOut io.Writer) error {
	report := SoakReport{Began: time.Now().UTC(), Results: []Result{}, Minutes: o.minutes, Seed: o.seed, Done: map[string]int{}, Kinds: map[string]int{}}
	st := tandem(0)
	st.balancer = soakStack
	if err := writeSoakConfig(0); err != nil {
		return err
	}
	s, err := newSite(ctx, st)
	if err != nil {
		return err
	}
	err = s.serve(ctx, time.Second, s.lbs...)
	s.Stop() // these observers are a heavier load than the soak itself
	if err == nil {
		err = s.runSoak(ctx, o, &report, errOut)
	}
	if o.logs != "" {
		err = errors.Join(err, s.writeLogs(o.logs, Trial{}, nil))
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return err
	}
	report.about(options{tandem: o.tandem}, []*stack{st})
	report.Took, report.Load = time.Since(report.Began).Seconds(), loadAverages()
	if o.json {
		err = writeJSON(out, report)
	} else {
		err = report.write(out)
	}
	return errors.Join(err, report.verdict())
}

func (r SoakReport) verdict() error {
	var errs []error
	if lost := r.Failed + r.Crowd.Lost(); lost > 0 {
		errs = append(errs, fmt.Errorf("%d clients did not get what they were due: %v %v", lost, r.Kinds, r.Crowd.Errors))
	}
	for _, u := range r.Use {
		if u.grows() {
			errs = append(errs, fmt.Errorf("the %s grows: %v MB, %v open files", u.Process, u.MB, u.Files))
		}
	}
	return errors.Join(errs...)
}

func (r SoakReport) write(w io.Writer) error {
	fmt.Fprintf(w, "%.0f minutes, seed %d: %v\n", r.Minutes, r.Seed, r.Done)
	fmt.Fprintf(w, "new connections: %d of %d requests failed %v, %d skipped\n", r.Failed, r.Requests, r.Kinds, r.Skipped)
	c := r.Crowd
	fmt.Fprintf(w, "kept connections: %d of %d requests failed; %d of %d streams broken; %d uploads, %d failed\n", c.Failed, c.Requests, c.Broken, c.Streams, c.Uploads, c.UploadsBad)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "process, both balancers\tMB: second quarter\tlast quarter\topen files: second quarter\tlast quarter")
	for _, u := range r.Use {
		fmt.Fprintf(t, "%s\t%.1f\t%.1f\t%.0f\t%.0f\n", u.Process, u.MB[0], u.MB[1], u.Files[0], u.Files[1])
	}
	return t.Flush()
}

// runSoak is the soak itself, on a site that serves.
func (s *testbed) runSoak(ctx context.Context, o options, r *SoakReport, errOut io.Writer) error {
	target := netip.AddrPortFrom(vip, sitePort)
	log := client.NewLog(time.Now())
	load, err := client.New(client.Config{Target: target, Enter: s.Client.Do, Timeout: 5 * time.Second, Interval: soakPace}, log)
	if err != nil {
		return err
	}
	crowd, err := client.NewCrowd(client.CrowdConfig{
		Target: target, Dial: s.Client.Dial, Slow: 5, Keep: 5, KeepPause: 100 * time.Millisecond,
		Streams: 5, StreamLife: streamDuration, Uploads: 1, UploadPace: 100 << 10, UploadLife: streamDuration,
	})
	if err != nil {
		return err
	}
	working, stop := context.WithCancel(ctx)
	loadEnded, crowdEnded := make(chan error, 1), make(chan struct{})
	go func() { loadEnded <- load.Run(working) }()
	go func() { crowd.Run(working); close(crowdEnded) }()

	random := rand.New(rand.NewPCG(o.seed, 0))
	began, counted, sampled := time.Now(), time.Duration(0), time.Time{}
	length := time.Duration(o.minutes * float64(time.Minute))
	use := map[role]*SoakUse{}
	for err == nil && time.Since(began) < length {
		if time.Since(sampled) >= soakSample {
			sampled = time.Now()
			err = s.sample(use)
			r.count(log, &counted)
			fmt.Fprintf(errOut, "%v: %v, %d of %d failed %v, kept connections %d\n", time.Since(began).Round(time.Second), r.Done, r.Failed, r.Requests, r.Kinds, crowd.Report().Lost())
		}
		if err == nil {
			err = errors.Join(s.randomEvent(ctx, random, r), sleep(ctx, time.Duration(random.Int64N(int64(soakRest)))))
		}
	}
	// Clients that are still at work may end before the load does.
	err = errors.Join(err, sleep(ctx, time.Second), log.AwaitSettled(ctx, log.Now()))
	r.count(log, &counted)
	stop()
	<-crowdEnded
	r.Crowd = crowd.Report()
	for _, kind := range []role{roleKeeper, roleControl, roleProxy} {
		if u := use[kind]; u != nil {
			u.MB, u.Files = quarters(u.mb), quarters(u.files)
			r.Use = append(r.Use, *u)
		}
	}
	return errors.Join(err, <-loadEnded)
}

// quarters returns the medians of the second and of the last quarter.
func quarters(all []float64) [2]float64 {
	n := len(all)
	return [2]float64{spreadOf(all[n/4 : n/2]).Median, spreadOf(all[n-n/4:]).Median}
}

// count adds the requests that have ended since the last call.
func (r *SoakReport) count(log *client.Log, counted *time.Duration) {
	to := log.Settled()
	tally := client.Count(log.Requests(), client.Window{From: *counted, To: to})
	*counted = to
	r.Requests, r.Failed, r.Skipped = r.Requests+tally.Requests, r.Failed+tally.Failed, r.Skipped+tally.Skipped
	for kind, n := range tally.Kinds {
		r.Kinds[string(kind)] += n
	}
}

// randomEvent makes one random event happen, as in the life of a site.
func (s *testbed) randomEvent(ctx context.Context, random *rand.Rand, r *SoakReport) error {
	switch random.IntN(3) {
	case 0:
		app := s.apps[random.IntN(len(s.apps))]
		if err := app.stop(); err != nil {
			return err
		}
		r.Done["app left"]++
		if err := sleep(ctx, time.Duration(random.Int64N(int64(soakRest)))); err != nil {
			return err
		}
		r.Done["app joined"]++
		return app.start()
	case 1:
		r.Done["reload"]++
		if err := writeSoakConfig(r.Done["reload"]); err != nil {
			return err
		}
		for _, n := range s.lbs {
			if _, err := n.tandem("reload"); err != nil {
				return err
			}
		}
		return nil
	}
	active, err := s.waitActive(ctx)
	if err != nil {
		return err
	}
	output, err := active.tandem("handover")
	if err == nil && !strings.Contains(output, "no connection was lost") {
		err = errors.New(output)
	}
	r.Done["handover"]++
	return err
}

// waitActive waits until a balancer says that it is active, and knows no reason why a handover would break
// connections.
func (s *testbed) waitActive(ctx context.Context) (*node, error) {
	for end := time.Now().Add(moveMax); time.Now().Before(end); {
		for _, n := range s.lbs {
			var st struct {
				Groups []struct{ State, Lossy string }
			}
			output, err := n.tandem("status", "--json")
			if err == nil && json.Unmarshal([]byte(output), &st) == nil && len(st.Groups) > 0 && st.Groups[0].State == "active" && st.Groups[0].Lossy == "" {
				return n, nil
			}
		}
		if err := sleep(ctx, 100*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("no balancer was active and ready for a handover within %v", moveMax)
}

// sample notes what the balancers' processes use.
func (s *testbed) sample(use map[role]*SoakUse) error {
	for _, kind := range []role{roleKeeper, roleControl, roleProxy} {
		mb, files := 0.0, 0.0
		for _, n := range s.lbs {
			list, err := n.Find(kind)
			if err != nil {
				return err
			}
			for _, p := range list {
				var kB float64
				fmt.Sscan(status(p.PID, "RssAnon:"), &kB)
				open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.PID))
				if err != nil {
					return err
				}
				mb, files = mb+kB/1000, files+float64(len(open))
			}
		}
		if use[kind] == nil {
			use[kind] = &SoakUse{Process: string(kind)}
		}
		use[kind].mb, use[kind].files = append(use[kind].mb, mb), append(use[kind].files, files)
	}
	return nil
}

func soakConfig() string { return filepath.Join(os.Getenv(workVar), "soak.toml") }

// soakStack is Tandem with a configuration file that both balancers read.
func soakStack(int) ([]unit, error) {
	return []unit{{path: tandemPath(), args: []string{"lb", "--config", soakConfig()}}}, nil
}

// writeSoakConfig writes the configuration for the nth reload. It has a number that changes, and a frontend
// with a pool that comes and goes.
func writeSoakConfig(n int) error {
	text := fmt.Sprintf("[cluster]\njoin = [%q, %q]\n[[vip]]\naddress = %q\n[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n[pool.web]\nretries = %d\n",
		balancers[0].addr.Addr(), balancers[1].addr.Addr(), vip, sitePort, 1+n%3)
	if n%2 == 1 {
		text += fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\npool = \"more\"\n[pool.more]\nbackends = [%q]\n", sitePort+1, apps[0].at(appPort))
	}
	return os.WriteFile(soakConfig(), []byte(text), 0o644)
}
