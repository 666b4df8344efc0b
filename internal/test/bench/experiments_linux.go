package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

// An experiment measures one time, by another command of this program or by go test.
type experiment struct {
	name string
	run  func(*runner) (observed, error)
}

// observed is the result of an experiment.
type observed struct {
	ms               []float64 // one for each run
	failed, requests int       // in all runs; 0 if requests are not counted
}

func (o *observed) add(ms float64, failed, requests int) {
	o.ms, o.failed, o.requests = append(o.ms, ms), o.failed+failed, o.requests+requests
}

// cells returns the median with the worst time, and the failed requests.
func (o observed) cells() string {
	s := spreadOf(o.ms)
	if o.requests == 0 {
		return fmt.Sprintf("%.0f (%.0f) |", s.Median, s.Max)
	}
	return fmt.Sprintf("%.0f (%.0f) | %d of %d", s.Median, s.Max, o.failed, o.requests)
}

// A runner runs the commands of experiments. Experiments with the same command share its output.
type runner struct {
	ctx      context.Context
	n        int
	logs     string
	progress io.Writer
	outputs  map[string][]byte
}

func (r *runner) output(program string, args ...string) ([]byte, error) {
	c := exec.CommandContext(r.ctx, program, args...)
	if out, ok := r.outputs[c.String()]; ok {
		return out, nil
	}
	c.Env, c.Stderr = append(os.Environ(), "TANDEM_E2E_BINARY="+tandemPath(), "TANDEM_TEST_REQUIRE=all"), r.progress
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("%v: %w\n%s", c, err, out)
	}
	r.outputs[c.String()] = out
	return out, nil
}

// bench runs another command of this program, and decodes its report.
func (r *runner) bench(report any, args ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	out, err := r.output(self, append(args, "--json", "-n", strconv.Itoa(r.n), "--logs", r.logs)...)
	if err != nil {
		return err
	}
	return json.Unmarshal(out, report)
}

var outageMetric = regexp.MustCompile(`([\d.]+) outage-ms`)

// goTest returns the outages that a test or benchmark reports.
func (r *runner) goTest(args ...string) (o observed, err error) {
	out, err := r.output("go", append([]string{"test", "-count", strconv.Itoa(r.n), "-timeout", "1h"}, args...)...)
	for _, m := range outageMetric.FindAllSubmatch(out, -1) {
		ms, bad := strconv.ParseFloat(string(m[1]), 64)
		o.ms, err = append(o.ms, ms), errors.Join(err, bad)
	}
	return o, err
}

func outageOf(fault string) experiment {
	return figureOf(fault, "", func(t Trial) float64 { return t.OutageMS })
}

// figureOf measures a fault of the command failover.
func figureOf(fault, remark string, figure func(Trial) float64) experiment {
	return experiment{"fault `" + fault + "`" + remark, func(r *runner) (o observed, err error) {
		var report Report
		err = r.bench(&report, "failover", "--fault", fault, "--watch", "500ms")
		for _, result := range report.Results {
			for _, t := range result.Trials {
				o.add(figure(t), t.Failed, t.Requests)
			}
		}
		return o, err
	}}
}

// gapOf measures the longest gap in a scenario of the command handover.
func gapOf(scenario string) experiment {
	return experiment{"switch `" + scenario + "`", func(r *runner) (o observed, err error) {
		var report HandoverReport
		err = r.bench(&report, "handover", "--scenario", scenario, "--moves", "6")
		for _, h := range report.Handovers {
			if h.Error != "" {
				return o, errors.New(h.Error)
			}
			o.add(h.OutageMS, h.lost(), h.Requests+h.Crowd.Requests)
		}
		return o, err
	}}
}

// slowestOf measures the slowest response in an event of the command apps. No request may fail in any of these.
func slowestOf(event string) experiment {
	return experiment{"app `" + event + "`", func(r *runner) (o observed, err error) {
		var report AppReport
		err = r.bench(&report, "apps")
		for _, t := range report.find(event, tandemName).Trials {
			if t.Error != "" || t.Failed > 0 {
				return o, errors.New(t.line())
			}
			o.add(t.SlowMS, t.Failed, t.Requests)
		}
		return o, err
	}}
}

// cellOf measures the outage in a cell of the matrix of modes and networks.
func cellOf(cell string) experiment {
	return experiment{"cell `" + cell + "`", func(r *runner) (observed, error) {
		return r.goTest("./internal/test/e2e/matrix", "-run", "^$", "-bench", "Matrix/^"+cell+"$", "-benchtime", "1x")
	}}
}

// simulated measures the keeper's decisions in fake time. It is for times that its timers alone determine.
func simulated(outage string) experiment {
	return experiment{"simulated: " + outage, func(r *runner) (observed, error) {
		return r.goTest("./internal/daemon/keeper", "-v", "-run", "TestDocumentedOutages/^"+strings.ReplaceAll(outage, " ", "_")+"$")
	}}
}
