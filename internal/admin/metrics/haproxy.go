package metrics

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tandem-lb/tandem/internal/admin/haproxyapi"
	"github.com/tandem-lb/tandem/internal/admin/status"
)

// This file has the metrics of HAProxy's built-in exporter. They are made from the rows of the statistics, so the two cannot
// disagree. A column that is empty there has no series here.

// haproxyMetric is the metric for one column. Its full name is haproxy_KIND_NAME.
type haproxyMetric struct {
	column, name string
	milliseconds bool // the column has those, and the metric has seconds
	notOfServers bool
	onlyHTTP     bool
}

var haproxyMetrics = []haproxyMetric{
	{column: "qcur", name: "current_queue"},
	{column: "qmax", name: "max_queue"},
	{column: "scur", name: "current_sessions"},
	{column: "slim", name: "limit_sessions"},
	{column: "stot", name: "sessions_total"},
	{column: "bin", name: "bytes_in_total"},
	{column: "bout", name: "bytes_out_total"},
	{column: "dreq", name: "requests_denied_total"},
	{column: "dresp", name: "responses_denied_total"},
	{column: "ereq", name: "request_errors_total"},
	{column: "econ", name: "connection_errors_total"},
	{column: "eresp", name: "response_errors_total"},
	{column: "wretr", name: "retry_warnings_total"},
	{column: "wredis", name: "redispatch_warnings_total"},
	{column: "weight", name: "weight"},
	{column: "uweight", name: "uweight"},
	{column: "act", name: "active_servers", notOfServers: true},
	{column: "bck", name: "backup_servers", notOfServers: true},
	{column: "chkfail", name: "check_failures_total"},
	{column: "chkdown", name: "check_up_down_total"},
	{column: "lastchg", name: "check_last_change_seconds"},
	{column: "downtime", name: "downtime_seconds_total"},
	{column: "throttle", name: "current_throttle"},
	{column: "lbtot", name: "loadbalanced_total"},
	{column: "check_code", name: "check_code"},
	{column: "check_duration", name: "check_duration_seconds", milliseconds: true},
	{column: "req_tot", name: "http_requests_total", notOfServers: true, onlyHTTP: true},
	{column: "cli_abrt", name: "client_aborts_total"},
	{column: "srv_abrt", name: "server_aborts_total"},
	{column: "comp_in", name: "http_comp_bytes_in_total", onlyHTTP: true},
	{column: "comp_out", name: "http_comp_bytes_out_total", onlyHTTP: true},
	{column: "comp_rsp", name: "http_comp_responses_total", onlyHTTP: true},
	{column: "qtime", name: "queue_time_average_seconds", milliseconds: true},
	{column: "ctime", name: "connect_time_average_seconds", milliseconds: true},
	{column: "rtime", name: "response_time_average_seconds", milliseconds: true},
	{column: "ttime", name: "total_time_average_seconds", milliseconds: true},
	{column: "qtime_max", name: "max_queue_time_seconds", milliseconds: true},
	{column: "ctime_max", name: "max_connect_time_seconds", milliseconds: true},
	{column: "rtime_max", name: "max_response_time_seconds", milliseconds: true},
	{column: "ttime_max", name: "max_total_time_seconds", milliseconds: true},
	{column: "conn_tot", name: "connections_total"},
	{column: "dcon", name: "denied_connections_total"},
	{column: "connect", name: "connection_attempts_total"},
	{column: "reuse", name: "connection_reuses_total"},
	{column: "srv_icur", name: "idle_connections_current"},
	{column: "used_conn_cur", name: "used_connections_current"},
}

var haproxyProcessMetrics = []haproxyMetric{
	{column: "Nbproc", name: "nbproc"},
	{column: "Process_num", name: "relative_process_id"},
	{column: "Uptime_sec", name: "uptime_seconds"},
	{column: "Start_time_sec", name: "start_time_seconds"},
	{column: "Maxconn", name: "max_connections"},
	{column: "CurrConns", name: "current_connections"},
	{column: "CumConns", name: "connections_total"},
	{column: "CumReq", name: "requests_total"},
	{column: "CumSslConns", name: "ssl_connections_total"},
	{column: "ConnRate", name: "current_connection_rate"},
	{column: "SessRate", name: "current_session_rate"},
	{column: "DroppedLogs", name: "dropped_logs_total"},
	{column: "TotalBytesOut", name: "bytes_out_total"},
	{column: "BytesOutRate", name: "bytes_out_rate"},
}

var (
	haproxyStates       = []string{"DOWN", "UP"}
	haproxyServerStates = []string{"DOWN", "UP", "MAINT", "DRAIN", "NOLB"}
	haproxyCheckStates  = slices.Sorted(maps.Keys(haproxyapi.CheckResults))
	haproxyLabels       = map[string][]string{"frontend": {"proxy"}, "backend": {"proxy"}, "server": {"proxy", "server"}}
)

// haproxyCollector describes nothing beforehand, since the rows decide which metrics there are.
type haproxyCollector struct{ own *collector }

func (haproxyCollector) Describe(chan<- *prometheus.Desc) {}

func (c haproxyCollector) Collect(out chan<- prometheus.Metric) {
	s := c.own.read()
	c.own.collect(s, out)
	(&haproxyScrape{out: out, descs: map[[2]string]*prometheus.Desc{}}).collect(s)
}

// haproxyScrape writes the series of one scrape, row by row.
type haproxyScrape struct {
	out   chan<- prometheus.Metric
	descs map[[2]string]*prometheus.Desc // by kind and name
	kind  string
	row   haproxyapi.Row
}

func (h *haproxyScrape) collect(s status.Status) {
	h.kind, h.row = "process", haproxyapi.Process(s)
	h.columns(haproxyProcessMetrics)
	h.add("build_info", 1, "version", h.row["Version"])

	servers, inPool := 0, map[string]float64{} // by state, and by the result of the check
	for _, r := range haproxyapi.Rows(s) {
		h.kind, h.row = r.Kind(), r
		state, check := r.State(), r["check_status"]
		own := map[string]float64{state: 1, check: 1}
		switch h.kind {
		case "server":
			inPool[state]++
			inPool[check]++
			h.states("status", haproxyServerStates, own)
			if servers++; servers > MaxBackends {
				continue
			}
			if check != "" {
				h.states("check_status", haproxyCheckStates, own)
			}
		case "backend": // it follows its servers
			h.states("status", haproxyStates, own)
			h.states("agg_server_status", haproxyServerStates, inPool)
			h.states("agg_server_check_status", haproxyServerStates, inPool)
			h.states("agg_check_status", haproxyCheckStates, inPool)
			clear(inPool)
		default:
			h.states("status", haproxyStates, own)
		}
		h.columns(haproxyMetrics)
		h.responses()
	}
}

func (h *haproxyScrape) columns(all []haproxyMetric) {
	for _, m := range all {
		switch v, err := strconv.ParseFloat(h.row[m.column], 64); {
		case err != nil:
		case m.notOfServers && h.kind == "server":
		case m.onlyHTTP && h.row["mode"] == "tcp":
		case m.milliseconds:
			h.add(m.name, v/1000, "", "")
		default:
			h.add(m.name, v, "", "")
		}
	}
}

func (h *haproxyScrape) responses() {
	for _, class := range []string{"1xx", "2xx", "3xx", "4xx", "5xx"} {
		if v, err := strconv.ParseFloat(h.row["hrsp_"+class], 64); err == nil {
			h.add("http_responses_total", v, "code", class)
		}
	}
}

func (h *haproxyScrape) states(name string, states []string, values map[string]float64) {
	for _, state := range states {
		h.add(name, values[state], "state", state)
	}
}

// add writes a series of the present row, with one more label unless that is "".
func (h *haproxyScrape) add(name string, v float64, label, value string) {
	names := haproxyLabels[h.kind]
	values := []string{h.row["pxname"], h.row["svname"]}[:len(names)]
	if label != "" {
		names, values = append(slices.Clip(names), label), append(values, value)
	}
	key := [2]string{h.kind, name}
	if h.descs[key] == nil {
		h.descs[key] = prometheus.NewDesc("haproxy_"+h.kind+"_"+name, "As in HAProxy's exporter.", names, nil)
	}
	kind := gauge
	if strings.HasSuffix(name, "_total") {
		kind = counter
	}
	m, err := prometheus.NewConstMetric(h.descs[key], kind, v, values...)
	if err != nil {
		m = prometheus.NewInvalidMetric(h.descs[key], err)
	}
	h.out <- m
}
