package haproxyapi

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// Differences from HAProxy's counters: a client that is refused for its address counts in both dreq and dcon. A refused
// request tries the other servers before each pause, so wredis rises where HAProxy may count wretr. A pool's lbtot, bytes,
// eresp, connect and reuse are sums over its present servers, and fall when a server leaves. Servers beyond the first 1000
// have only haproxy_server_status. The figures lag by up to a second.

// columns are HAProxy's columns in its order (management guide, section 9.1). Tools find them by name or by position.
var columns = strings.Split("pxname,svname,qcur,qmax,scur,smax,slim,stot,bin,bout,dreq,dresp,ereq,econ,eresp,wretr,wredis,status,weight,act,bck,"+
	"chkfail,chkdown,lastchg,downtime,qlimit,pid,iid,sid,throttle,lbtot,tracked,type,rate,rate_lim,rate_max,check_status,check_code,"+
	"check_duration,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other,hanafail,req_rate,req_rate_max,req_tot,cli_abrt,srv_abrt,"+
	"comp_in,comp_out,comp_byp,comp_rsp,lastsess,last_chk,last_agt,qtime,ctime,rtime,ttime,agent_status,agent_code,agent_duration,"+
	"check_desc,agent_desc,check_rise,check_fall,check_health,agent_rise,agent_fall,agent_health,addr,cookie,mode,algo,conn_rate,"+
	"conn_rate_max,conn_tot,intercepted,dcon,dses,wrew,connect,reuse,cache_lookups,cache_hits,srv_icur,src_ilim,qtime_max,ctime_max,"+
	"rtime_max,ttime_max,eint,idle_conn_cur,safe_conn_cur,used_conn_cur,need_conn_est,uweight", ",")

// Row types, with HAProxy's numbers.
const (
	ofFrontend = 0
	ofBackend  = 1
	ofServer   = 2
)

// Row is one line of the statistics: the known values by column name.
type Row map[string]string

func (r Row) set(column string, n uint64) { r[column] = strconv.FormatUint(n, 10) }

// Rows lists frontends, and pools with their servers, as HAProxy does.
func Rows(s status.Status) []Row {
	var rows []Row
	row := func(kind, id, sid int, px, sv string) Row {
		r := Row{"pxname": px, "svname": sv, "pid": "1", "iid": strconv.Itoa(id), "sid": strconv.Itoa(sid), "type": strconv.Itoa(kind)}
		r["dresp"] = "0" // no rule can deny a response
		rows = append(rows, r)
		return r
	}
	for i, f := range s.Frontends {
		frontendRow(row(ofFrontend, firstID+i, 0, f.Name, "FRONTEND"), f)
	}
	for i := range s.Pools {
		p, id := &s.Pools[i], poolID(&s, i)
		for j, name := range serverNames(p) {
			serverRow(row(ofServer, id, j+1, p.Name, name), p, p.Backends[j], s.At)
		}
		poolRow(row(ofBackend, id, 0, p.Name, "BACKEND"), p, s.At)
	}
	return rows
}

// firstID is the number of the first frontend. HAProxy's proxy 1 is its socket.
const firstID = 2

func poolID(s *status.Status, index int) int { return firstID + len(s.Frontends) + index }

// Kind returns frontend, backend or server.
func (r Row) Kind() string {
	kind, _ := strconv.Atoi(r["type"])
	return [...]string{ofFrontend: "frontend", ofBackend: "backend", ofServer: "server"}[kind]
}

// The values of the column status that also mean UP.
const (
	statusOpen      = "OPEN"
	statusUnchecked = "no check"
)

// State returns UP, DOWN, DRAIN or MAINT.
func (r Row) State() string {
	if s := r["status"]; s != statusOpen && s != statusUnchecked {
		return s
	}
	return "UP"
}

func frontendRow(r Row, f status.Frontend) {
	r["status"], r["mode"] = statusOpen, f.Mode
	r.set("scur", uint64(max(f.Current, 0)))
	if f.MaxConn > 0 {
		r.set("slim", uint64(f.MaxConn))
	}
	r.set("stot", f.Connections)
	r.set("conn_tot", f.Connections)
	r.set("req_tot", f.Requests)
	r.set("bin", f.BytesIn)
	r.set("bout", f.BytesOut)
	r.set("ereq", f.Errors["bad_request"])
	r.set("dreq", status.Refused(f.Errors)+f.Denied)
	r.set("dcon", f.Errors["source_denied"]+f.Errors["source_maxconn"])
	r.answers(f.Status)
	c := cmp.Or(f.Compression, new(status.Compression))
	r.set("comp_in", c.BytesIn)
	r.set("comp_out", c.BytesOut)
	r.set("comp_rsp", c.Answers)
	if f.Live != nil {
		r.setRate("req_rate", f.Live.Requests)
		r.setRate("rate", f.Live.Connections)
		r.setRate("conn_rate", f.Live.Connections)
	}
}

func poolRow(r Row, p *status.Pool, now time.Time) {
	var all poolTotals
	for _, b := range p.Backends {
		all.add(b)
	}
	r["algo"], r["mode"], r["status"] = p.Policy, p.Mode, "DOWN"
	if all.active+all.backup > 0 {
		r["status"] = "UP"
	}
	r.set("qcur", uint64(max(p.Waiting, 0)))
	r.set("scur", uint64(max(all.current+p.Waiting, 0)))
	r.requests(p.Requests, p.Status, p.Live)
	r.set("lbtot", all.requests)
	r.set("bin", all.out)
	r.set("bout", all.in)
	r.set("wredis", p.Retries)
	r.set("econ", all.connect)
	r.set("eresp", all.answer)
	r.set("connect", all.connects)
	r.set("reuse", all.reused)
	r.set("weight", cmp.Or(all.weight, all.backupWeight))
	r["uweight"] = r["weight"]
	r.set("act", all.active)
	r.set("bck", all.backup)
	r.endings(p.Endings)
	if p.Mode == "http" {
		r.set("hrsp_5xx", p.Status["5xx"]+p.Endings.OwnErrors)
	}
	o := p.Outages
	if o.Ongoing {
		o.Ended += now.Sub(o.Since)
	}
	r.set("chkdown", o.Count)
	r.set("lastchg", seconds(now.Sub(o.Since)))
	r.set("downtime", seconds(o.Ended))
}

// poolTotals adds up the servers of a pool.
type poolTotals struct {
	active, backup       uint64 // servers that are up
	weight, backupWeight uint64 // of those
	requests, in, out    uint64
	connects, reused     uint64
	connect, answer      uint64 // errors
	current              int64
}

func (t *poolTotals) add(b status.Backend) {
	switch weight := uint64(weightOf(b)); {
	case b.State != status.BackendUp || weight == 0:
	case b.Backup:
		t.backup++
		t.backupWeight += weight
	default:
		t.active++
		t.weight += weight
	}
	t.requests += timesChosen(b)
	t.in += b.BytesIn
	t.out += b.BytesOut
	t.connects += b.Connects
	t.reused += b.Reused
	t.connect += b.ErrorsBy["connect"]
	t.answer += b.Errors - min(b.Errors, b.ErrorsBy["connect"])
	t.current += b.Current
}

func serverRow(r Row, p *status.Pool, b status.Backend, now time.Time) {
	r["addr"] = b.Addr.String()
	if b.Socket != "" {
		r["addr"] = "unix"
	}
	r["status"], r["mode"] = serverStatus(b), p.Mode
	r["act"], r["bck"] = "1", "0"
	if b.Backup {
		r["act"], r["bck"] = "0", "1"
	}
	r["qcur"], r["qmax"] = "0", "0" // requests wait in the queue of the pool
	r.set("weight", uint64(weightOf(b)))
	r["uweight"] = r["weight"]
	r.set("scur", uint64(max(b.Current, 0)))
	if b.MaxConn > 0 && b.MaxConn < maxMaxConn {
		r.set("slim", uint64(b.MaxConn))
	}
	if b.Share > 0 {
		r.set("throttle", uint64(100*b.Share/max(b.Weight, 1)))
	}
	r.requests(b.Requests, b.Status, b.Live)
	r.set("lbtot", timesChosen(b))
	if p.Mode == "http" { // HAProxy counts a server's request when it is answered
		r.set("req_tot", b.Latency.Count())
	}
	r.set("bin", b.BytesOut) // the client sent them: in for HAProxy, out to the backend for us
	r.set("bout", b.BytesIn)
	r.set("econ", b.ErrorsBy["connect"])
	r.set("eresp", b.Errors-min(b.Errors, b.ErrorsBy["connect"]))
	r.set("connect", b.Connects)
	r.set("reuse", b.Reused)
	r.set("srv_icur", uint64(max(b.Conns-b.Current, 0)))
	r.set("used_conn_cur", uint64(max(min(b.Conns, b.Current), 0)))
	if !b.Since.IsZero() {
		r.set("lastchg", seconds(now.Sub(b.Since)))
	}
	r.set("downtime", seconds(b.DownTime))
	r.endings(b.Endings)
	if b.Checks > 0 {
		r.checks(p, b)
	}
}

func timesChosen(b status.Backend) uint64 { return b.Requests - min(b.Requests, b.Endings.Repeated) }

func (r Row) checks(p *status.Pool, b status.Backend) {
	r.set("chkfail", b.BadChecksWhenUp)
	r.set("chkdown", b.Falls)
	if b.State == status.BackendMaint {
		return
	}
	r.set("check_duration", uint64(b.CheckTook.Milliseconds()))
	r["last_chk"] = b.Reason
	r["check_status"], r["check_code"] = checkStatus(b, p.Check)
	r["check_desc"] = CheckResults[r["check_status"]]
	if p.Rise > 0 {
		r.set("check_rise", uint64(p.Rise))
		r.set("check_fall", uint64(p.Fall))
	}
}

// CheckResults has the values of the column check_status, each with that of check_desc.
var CheckResults = map[string]string{
	"L4OK": "Layer4 check passed", "L4TOUT": "Layer4 timeout", "L4CON": "Layer4 connection problem",
	"L6OK": "Layer6 check passed", "L6TOUT": "Layer6 timeout", "L6RSP": "Layer6 invalid response",
	"L7OK": "Layer7 check passed", "L7TOUT": "Layer7 timeout", "L7RSP": "Layer7 invalid response",
	"L7STS":  "Layer7 wrong status",
	"PROCOK": "External check passed", "PROCTOUT": "External check timeout", "PROCERR": "External check error",
}

// requests sets the columns that pools and servers count alike.
func (r Row) requests(total uint64, answers map[string]uint64, live *status.Live) {
	r.set("stot", total)
	r.set("req_tot", total)
	r.answers(answers)
	if live != nil {
		r.setRate("rate", live.Requests)
	}
}

func (r Row) endings(e status.Endings) {
	r.set("econ", e.NotConnected)
	r.set("wretr", e.Repeated)
	r.set("wredis", e.Moved)
	r.set("cli_abrt", e.ClientAborts)
	r.set("srv_abrt", e.ServerAborts)
	r.times(e.Mean, "")
	r.times(e.Max, "_max")
}

func (r Row) times(t status.Times, suffix string) {
	r.set("qtime"+suffix, uint64(t.Queue.Milliseconds()))
	r.set("ctime"+suffix, uint64(t.Connect.Milliseconds()))
	r.set("rtime"+suffix, uint64(t.Response.Milliseconds()))
	r.set("ttime"+suffix, uint64(t.Total.Milliseconds()))
}

func (r Row) setRate(column string, perSecond float64) { r.set(column, uint64(math.Round(perSecond))) }

// checkStatus returns HAProxy's word for the result of the last check, and the HTTP status with which it failed. kind is
// status.Pool.Check.
func checkStatus(b status.Backend, kind string) (word, code string) {
	layer, known := map[string]string{"": "L4", "tcp": "L4", "tls": "L6", "command": "PROC"}[kind]
	if !known {
		layer = "L7"
	}
	switch {
	case b.Failure.Stage == "" && b.State != status.BackendDown, !b.EjectedUntil.IsZero():
		return layer + "OK", ""
	case b.Failure.Stage == status.CheckConnect:
		layer = "L4"
	case b.Failure.Stage == status.CheckHandshake:
		layer = "L6"
	case b.Failure.Status != 0:
		return "L7STS", strconv.Itoa(b.Failure.Status)
	}
	if b.Failure.Cause == status.CauseTimeout {
		return layer + "TOUT", ""
	}
	return map[string]string{"L4": "L4CON", "L6": "L6RSP", "L7": "L7RSP", "PROC": "PROCERR"}[layer], ""
}

func (r Row) answers(by map[string]uint64) {
	if r["mode"] == "tcp" {
		return
	}
	for class, n := range by {
		r.set("hrsp_"+class, n)
	}
}

func seconds(d time.Duration) uint64 { return uint64(max(d, 0) / time.Second) }

// serverStatus returns HAProxy's word for a backend's state.
func serverStatus(b status.Backend) string {
	switch {
	case b.State == status.BackendUp && b.Checks == 0:
		return statusUnchecked
	case b.State == status.BackendMaint, b.State == status.BackendDrain, b.State == status.BackendDown, b.State == status.BackendUp:
		return strings.ToUpper(string(b.State))
	}
	return "DOWN"
}

// ServerName returns the name of a backend for HAProxy's tools.
func ServerName(b status.Backend) string {
	if b.Name != "" {
		return b.Name
	}
	if strings.Contains(b.ID, " ") { // "static 10.0.0.1:80": the address is enough
		return b.Endpoint()
	}
	return b.ID
}

// serverNames returns a name for each backend of a pool, and none twice. The addresses of one host name share a name in the
// configuration, so all but the first get another one.
func serverNames(p *status.Pool) []string {
	names, taken := make([]string, len(p.Backends)), map[string]bool{}
	for i, b := range p.Backends {
		name := ServerName(b)
		if taken[name] {
			name = b.Endpoint()
		}
		if taken[name] {
			name += "#" + strconv.Itoa(i+1)
		}
		names[i], taken[name] = name, true
	}
	return names
}

// Stat writes rows as CSV, with HAProxy's header line.
func Stat(rows []Row) string {
	var b strings.Builder
	b.WriteString("# " + strings.Join(columns, ",") + ",\n")
	for _, r := range rows {
		for _, c := range columns {
			b.WriteString(field(r[c]) + ",")
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// field makes a text fit for the CSV. Most tools split a line at its commas, and know no quotes.
var field = strings.NewReplacer(",", ";", `"`, "'", "\r", " ", "\n", " ").Replace

// ServersState returns the text of "show servers state" for one pool, or for all.
func ServersState(s status.Status, pool string) string {
	var b strings.Builder
	b.WriteString("1\n# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight srv_time_since_last_change " +
		"srv_check_status srv_check_result srv_check_health srv_check_state srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord " +
		"srv_use_ssl srv_check_port srv_check_addr srv_agent_addr srv_agent_port\n")
	for i, p := range s.Pools {
		if pool != "" && p.Name != pool {
			continue
		}
		names := serverNames(&p)
		for j, srv := range p.Backends {
			op := map[bool]int{true: 2, false: 0}[srv.State == status.BackendUp || srv.State == status.BackendDrain] // running or stopped
			admin := map[status.BackendState]int{status.BackendMaint: 1, status.BackendDrain: 8}[srv.State]          // as forced by an operator
			well := map[bool]int{true: 3, false: 2}[srv.State != status.BackendDown]                                 // the last check's result
			addr := srv.Addr.Addr().String()
			if srv.Socket != "" {
				addr = "-"
			}
			fmt.Fprintf(&b, "%d %s %d %s %s %d %d %d %d %d 0 %d 0 0 0 0 0 - %d - 0 0 - - 0\n", poolID(&s, i), p.Name, j+1, names[j],
				addr, op, admin, weightOf(srv), ownWeight(srv), seconds(s.At.Sub(srv.Since)), well, srv.Addr.Port())
		}
	}
	return b.String()
}
