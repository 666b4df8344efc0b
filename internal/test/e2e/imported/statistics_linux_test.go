package imported

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Each column of HAProxy's statistics has the same value in Tandem's, unless one of these lists names it.
var (
	// These depend on the moment, on the bytes of headers, or on the reuse of connections. They must have some value.
	looseColumns = strings.Fields(`iid bin bout lastchg downtime rate req_rate conn_rate check_duration connect reuse
		srv_icur used_conn_cur qtime ctime rtime ttime qtime_max ctime_max rtime_max ttime_max`)
	// These may be empty.
	unmeasuredColumns = strings.Fields(`qmax smax rate_lim rate_max req_rate_max conn_rate_max hrsp_other comp_byp lastsess
		check_code check_health intercepted dses wrew cache_lookups cache_hits eint idle_conn_cur safe_conn_cur need_conn_est`)
	unmeasuredOfPools = strings.Fields(`slim dreq comp_in comp_out comp_rsp`)
)

// sameStatistics waits until Tandem's statistics agree with HAProxy's, and a cell has a value.
func (w *twins) sameStatistics(cell, value string) {
	w.T.Helper()
	w.Until("the statistics agree, with "+cell+" "+value, func() (bool, string) {
		theirs, ours := statistics(w.Site, "lb1"), statistics(w.Site, "lb2")
		var differences []string
		for _, key := range slices.Sorted(maps.Keys(theirs)) {
			row, column, _ := strings.Cut(key, " ")
			_, known := ours["f/FRONTEND "+column]                                  // later columns are those of HAProxy's modules
			switch want, got := strings.TrimPrefix(theirs[key], "* "), ours[key]; { // a star marks a check under way
			case !known, want == "", want == got, column == "last_chk", row == "metrics/FRONTEND":
			case got != "" && slices.Contains(looseColumns, column):
			case got == "" && slices.Contains(unmeasuredColumns, column):
			case got == "" && strings.HasSuffix(row, "BACKEND") && slices.Contains(unmeasuredOfPools, column):
			default:
				differences = append(differences, fmt.Sprintf("%s is %q, in HAProxy %q", key, got, want))
			}
		}
		return len(differences) == 0 && ours[cell] == value, ours[cell] + "\n" + strings.Join(differences, "\n")
	})
}

// sameSeries checks that HAProxy's exporter has each of the series and types that Tandem serves under its names.
func (w *twins) sameSeries() {
	w.T.Helper()
	scrape := w.request("client", 8404, "GET /metrics")
	theirs, ours := scrape(rig.AddrOf("lb1")), scrape(rig.AddrOf("lb2"))
	theirs = regexp.MustCompile(`\{(.*),(code="\w+")\}`).ReplaceAllString(theirs, "{$2,$1}")
	found := regexp.MustCompile(`(?m)^(# TYPE haproxy_.*|haproxy_\w+(_status|_servers)\{.*|haproxy_\S+)`).FindAllString(ours, -1)
	for _, series := range found {
		if !strings.Contains(theirs, series) && !strings.Contains(series, "{version=") {
			w.T.Errorf("HAProxy has no %s", series)
		}
	}
	if !slices.Contains(found, `haproxy_backend_active_servers{proxy="web"} 0`) {
		w.T.Errorf("the outage is not in:\n%s", ours)
	}
}

func TestTheStatisticsAreThoseOfHAProxy(t *testing.T) {
	w := newTwins(t)
	var sick atomic.Bool
	app := func(rw http.ResponseWriter, r *http.Request) {
		switch {
		case sick.Load(), r.URL.Path == "/error":
			rw.WriteHeader(http.StatusInternalServerError)
		case r.URL.Path == "/slow":
			time.Sleep(100 * time.Millisecond)
		}
	}
	w.serve(80, app)
	w.serve(81, app)
	w.serve(82, app)
	w.run(`global
    stats socket /run/haproxy.sock level admin
    maxconn 500
    nbthread 1
` + twinDefaults + `frontend f
    bind :8080
    maxconn 100
    http-request deny if { path /secret }
    use_backend closed if { path /closed }
    default_backend web
backend web
    balance roundrobin
    option httpchk
    default-server check inter 500ms
    server a APP:80 weight 10 maxconn 20
    server b APP:81 weight 10
backend closed
    retries 1
    server c APP:83
listen raw
    mode tcp
    bind :8081
    server r APP:80 check
    server zero APP:81 check weight 0
    server spare APP:82 check backup
frontend metrics
    bind :8404
    http-request use-service prometheus-exporter
`)
	get := func(n int, port uint16, path string) {
		for range n {
			w.request("client", port, "GET "+path)(rig.AddrOf("lb1"))
			w.request("client", port, "GET "+path)(rig.AddrOf("lb2"))
		}
	}
	tell := func(line string) {
		t.Helper()
		if theirs, ours := runtimeCommand(w.Site, "lb1", line), runtimeCommand(w.Site, "lb2", line); theirs != ours {
			t.Errorf("%s: %q, in HAProxy %q", line, ours, theirs)
		}
	}
	w.Until("HAProxy runs", func() (bool, string) { return len(statistics(w.Site, "lb1")) > 0, "no statistics" })
	w.sameStatistics("web/BACKEND act", "2")
	for _, path := range []string{"/", "/slow", "/error", "/secret"} {
		get(2, 8080, path)
	}
	get(1, 8080, "/closed")
	get(2, 8081, "/")
	w.sameStatistics("f/FRONTEND dreq", "2")
	if ms := statistics(w.Site, "lb2")["web/BACKEND rtime_max"]; len(ms) < 2 {
		t.Errorf("the slowest response took %q ms", ms)
	}

	tell("set weight web/a 0; disable server web/a; enable server web/a; get weight web/a; get weight raw/zero")
	w.sameStatistics("web/a weight", "0")
	tell("set weight web/a 10; set weight raw/zero 3; set weight raw/r 300%; set maxconn server web/a 0; set maxconn frontend f 70")
	w.sameStatistics("raw/BACKEND weight", "6")
	get(20, 8080, "/")
	w.sameStatistics("web/a stot", "13")
	tell("set server web/a state drain; disable server raw/r")
	w.sameStatistics("raw/r status", "MAINT")
	tell("set server web/a state ready; enable server raw/r")
	w.sameStatistics("raw/r status", "UP")

	sick.Store(true)
	w.sameStatistics("web/BACKEND status", "DOWN")
	get(3, 8080, "/")
	w.sameStatistics("web/BACKEND hrsp_5xx", "5")
	w.sameSeries()
}

func TestPrometheusCountsTheFirstMovesOfAVIP(t *testing.T) {
	s := rig.NewSite(t)
	active := s.Pair()
	query := s.StartPrometheus()
	s.Until("both balancers are scraped", func() (bool, string) { return query(`count(count_over_time(tandem_vip_epoch[1h]) > 1) == 2`) })
	for range 3 {
		active = s.Move(active)
	}
	s.Until("the dashboard has three", func() (bool, string) {
		return query(`round(sum(increase(tandem_vip_transitions_total{state="active"}[1h]))) == 3`)
	})
}
