// Package metrics shows a balancer's [status.Status] to Prometheus. Each metric is one row of a table, with its name, its
// meaning, its labels, and the place of its value in the status.
//
// All values of a scrape are computed at that moment from a single status, so that they fit together. This package has
// no counters of its own. It uses a separate registry, not the library's default one, so metrics that other libraries
// register do not appear.
//
// The number of series is limited. Labels are names from the configuration, states and reasons from fixed lists, peers
// (16 at most), and backends, of which [MaxBackends] are shown; tandem_backends_left_out says how many are missing. No
// label contains text from clients.
//
// If a keeper has sent no report for [StaleAfter], its groups have the state "unknown". So has a peer that was not
// heard for that long. So a dead node does not stay "active" in a graph. The age of each report is a metric as well.
//
// docs/reference/metrics.md lists all metrics. It is generated from the table, and a test compares the two.
package metrics

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

const (
	maxScrapes    = 4                // answered at the same time; further ones are told to try again
	scrapeTimeout = 10 * time.Second // Prometheus' own default
)

// Handler answers scrapes, up to four at the same time. It calls read for each, which must be safe for concurrent use.
func Handler(read func() status.Status) (http.Handler, error) { return serve(newCollector(read)) }

// HandlerWithHAProxy is like Handler, and also has the metrics of HAProxy's exporter.
func HandlerWithHAProxy(read func() status.Status) (http.Handler, error) {
	return serve(haproxyCollector{newCollector(read)})
}

func serve(c prometheus.Collector) (http.Handler, error) {
	r := prometheus.NewRegistry()
	if err := r.Register(c); err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{
		ErrorHandling: promhttp.HTTPErrorOnError, MaxRequestsInFlight: maxScrapes, Timeout: scrapeTimeout,
	}), nil
}

const (
	// MaxBackends limits the backends, over all pools, that have their own series.
	MaxBackends = 1000
	// StaleAfter is how long a report counts: three heartbeats.
	StaleAfter = status.StaleAfter
)

// unknown is the state of a node that was not heard for StaleAfter.
const unknown = "unknown"

// family is one metric: a row of the tables in this package.
type family struct {
	name   string
	kind   prometheus.ValueType
	help   string
	labels []string
	// emit adds one series for each combination of label values.
	emit func(s *status.Status, add func(v float64, labels ...string))
}

// latency is a histogram of how long requests took. Without buckets it only has their number and sum.
type latency struct {
	name    string
	help    string
	labels  []string
	buckets bool
	emit    func(s *status.Status, add func(h status.Histogram, labels ...string))
	// emitTotals adds the series of a histogram that go without buckets, to save room. It may be nil.
	emitTotals func(s *status.Status, add func(count uint64, seconds float64, labels ...string))
}

const (
	gauge   = prometheus.GaugeValue
	counter = prometheus.CounterValue
)

func labels(names ...string) []string { return names }

// families returns all metrics, in the order of the document.
func families() []family {
	return slices.Concat(nodeFamilies, vipFamilies, reachFamilies, voteFamilies, natFamilies, copyFamilies, electionFamilies, neighbourFamilies, consulFamilies, clusterFamilies, frontendFamilies, ruleTrafficFamilies, ruleFamilies, tlsFamilies, certificateFamilies, http2Families, compressionFamilies, poolFamilies, hookFamilies, configFamilies)
}

// collector turns a status into metrics.
type collector struct {
	read     func() status.Status
	families []family
	descs    []*prometheus.Desc // for families, and then for latencies
}

func newCollector(read func() status.Status) *collector {
	c := &collector{read: read, families: families()}
	for _, f := range c.families {
		c.descs = append(c.descs, prometheus.NewDesc(f.name, f.help, f.labels, nil))
	}
	for _, l := range latencies {
		c.descs = append(c.descs, prometheus.NewDesc(l.name, l.help, l.labels, nil))
	}
	return c
}

func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		out <- d
	}
}

func (c *collector) Collect(out chan<- prometheus.Metric) { c.collect(c.read(), out) }

func (c *collector) collect(s status.Status, out chan<- prometheus.Metric) {
	for i, f := range c.families {
		f.emit(&s, func(v float64, labels ...string) {
			m, err := prometheus.NewConstMetric(c.descs[i], f.kind, v, labels...)
			if err != nil {
				m = prometheus.NewInvalidMetric(c.descs[i], err)
			}
			out <- m
		})
	}
	for i, l := range latencies {
		d := c.descs[len(c.families)+i]
		l.emit(&s, func(h status.Histogram, labels ...string) {
			var (
				m   prometheus.Metric
				err error
			)
			if l.buckets {
				n, buckets := cumulated(h, s.LatencyBounds)
				m, err = prometheus.NewConstHistogram(d, n, h.Sum.Seconds(), buckets, labels...)
			} else {
				m, err = prometheus.NewConstSummary(d, h.Count(), h.Sum.Seconds(), nil, labels...)
			}
			if err != nil {
				m = prometheus.NewInvalidMetric(d, err)
			}
			out <- m
		})
		if l.emitTotals == nil {
			continue
		}
		l.emitTotals(&s, func(count uint64, seconds float64, labels ...string) {
			m, err := prometheus.NewConstHistogram(d, count, seconds, nil, labels...)
			if err != nil {
				m = prometheus.NewInvalidMetric(d, err)
			}
			out <- m
		})
	}
}

// oneOf adds a series for each state. The present state has the value 1.
func oneOf(states []string, is string, add func(v float64, labels ...string), names ...string) {
	for _, state := range states {
		add(truth(state == is), append(slices.Clone(names), state)...)
	}
}

func truth(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

// unix returns t in Prometheus' form, and 0 for the zero time.
func unix(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixNano()) / 1e9
}
