package haproxyapi

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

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
		rows = append(rows, r)
		return r
	}
	id := 1 // HAProxy's proxy 1 is its socket
	for _, f := range s.Frontends {
		id++
		r := row(ofFrontend, id, 0, f.Name, "FRONTEND")
		r["status"] = "OPEN"
		r.set("scur", uint64(max(f.Current, 0)))
		r.set("stot", f.Connections)
		r.set("conn_tot", f.Connections)
		r.set("req_tot", f.Requests)
		r.set("bin", f.BytesIn)
		r.set("bout", f.BytesOut)
		r.set("ereq", f.Errors["bad_request"])
		r.set("dreq", status.Refused(f.Errors))
		r.answers(f.Status)
		if f.Live != nil {
			r.set("req_rate", uint64(f.Live.Requests))
		}
	}
	for _, p := range s.Pools {
		id++
		all := poolTotals{}
		for i, b := range p.Backends {
			all.add(b)
			serverRow(row(ofServer, id, i+1, p.Name, ServerName(b)), b, p.Check, s.At)
		}
		r := row(ofBackend, id, 0, p.Name, "BACKEND")
		r["algo"] = p.Policy
		r["status"] = "DOWN"
		if all.active+all.backup > 0 {
			r["status"] = "UP"
		}
		r.set("qcur", uint64(max(p.Waiting, 0)))
		r.set("scur", uint64(max(all.current, 0)))
		r.set("stot", p.Requests)
		r.set("req_tot", p.Requests)
		r.set("lbtot", all.requests)
		r.set("bin", all.out)
		r.set("bout", all.in)
		r.set("wredis", p.Retries)
		r.set("econ", all.connect)
		r.set("eresp", all.answer)
		r.set("weight", all.weight)
		r.set("uweight", all.weight)
		r.set("act", all.active)
		r.set("bck", all.backup)
		r.answers(p.Status)
		if p.Live != nil {
			r.set("rate", uint64(p.Live.Requests))
		}
	}
	return rows
}

// poolTotals adds up the servers of a pool.
type poolTotals struct {
	active, backup, weight uint64 // of servers that are up
	requests, in, out      uint64
	connect, answer        uint64 // errors
	current                int64
}

func (t *poolTotals) add(b status.Backend) {
	if b.State == status.BackendUp {
		if b.Backup {
			t.backup++
		} else {
			t.active++
			t.weight += uint64(b.Weight)
		}
	}
	t.requests += b.Requests
	t.in += b.BytesIn
	t.out += b.BytesOut
	t.connect += b.ErrorsBy["connect"]
	t.answer += b.Errors - min(b.Errors, b.ErrorsBy["connect"])
	t.current += b.Current
}

func serverRow(r Row, b status.Backend, check string, now time.Time) {
	r["addr"] = b.Addr.String()
	if b.Socket != "" {
		r["addr"] = "unix"
	}
	r["status"] = serverStatus(b)
	r["act"], r["bck"] = "1", "0"
	if b.Backup {
		r["act"], r["bck"] = "0", "1"
	}
	r.set("weight", uint64(b.Weight))
	r.set("uweight", uint64(b.Weight))
	r.set("scur", uint64(max(b.Current, 0)))
	if b.MaxConn > 0 {
		r.set("slim", uint64(b.MaxConn))
	}
	r.set("stot", b.Requests)
	r.set("req_tot", b.Requests)
	r.set("lbtot", b.Requests)
	r.set("bin", b.BytesOut) // the client sent them: in for HAProxy, out to the backend for us
	r.set("bout", b.BytesIn)
	r.set("econ", b.ErrorsBy["connect"])
	r.set("eresp", b.Errors-min(b.Errors, b.ErrorsBy["connect"]))
	r.set("connect", b.Connects)
	r.set("reuse", b.Reused)
	r.answers(b.Status)
	if !b.Since.IsZero() {
		r.set("lastchg", seconds(now.Sub(b.Since)))
	}
	r.set("downtime", seconds(b.DownTime))
	if b.Checks > 0 {
		r.set("chkfail", b.BadChecks)
		r.set("check_duration", uint64(b.CheckTook.Milliseconds()))
		r["last_chk"] = b.Reason
		r["check_status"], r["check_code"] = checkStatus(b, check)
	}
	if b.Live != nil {
		r.set("rate", uint64(b.Live.Requests))
	}
}

// checkStatus returns HAProxy's word for the result of the last check, and the HTTP status with which it failed. kind is
// status.Pool.Check.
func checkStatus(b status.Backend, kind string) (word, code string) {
	layer, known := map[string]string{"": "L4", "tcp": "L4", "tls": "L6", "command": "PROC"}[kind]
	if !known {
		layer = "L7"
	}
	switch {
	case b.Failure.Stage == "" && b.State != status.BackendDown, !b.EjectedUntil.IsZero(), b.State == status.BackendMaint, b.State == status.BackendDrain:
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
	for _, class := range slices.Sorted(maps.Keys(by)) {
		r.set("hrsp_"+class, by[class])
	}
}

func seconds(d time.Duration) uint64 { return uint64(max(d, 0) / time.Second) }

// serverStatus returns HAProxy's word for a backend's state.
func serverStatus(b status.Backend) string {
	switch {
	case b.State == status.BackendUp && b.Checks == 0 && b.CheckedAt.IsZero():
		return "no check"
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

// field returns a value for the CSV, in quotes if it contains a comma, a quote or a line break.
func field(s string) string {
	if !strings.ContainsAny(s, "\",\r\n") {
		return s
	}
	return `"` + strings.NewReplacer(`"`, `""`, "\r", " ", "\n", " ").Replace(s) + `"`
}

// Info returns the text of "show info".
func Info(s status.Status) string {
	var b strings.Builder
	add := func(name string, value any) { fmt.Fprintf(&b, "%s: %v\n", name, value) }
	var current int64
	var total, requests uint64
	for _, f := range s.Frontends {
		current, total, requests = current+f.Current, total+f.Connections, requests+f.Requests
	}
	add("Name", "Tandem")
	add("Version", "2.6.0-tandem-"+s.Version) // from HAProxy's version, tools conclude which commands it has
	add("Release_date", "-")
	add("Nbproc", 1)
	add("Process_num", 1)
	for _, p := range s.Processes {
		if p.Name == "proxy" && p.Doing != status.ProxyDraining {
			up := s.At.Sub(p.Since)
			add("Pid", p.PID)
			add("Uptime", fmt.Sprintf("%dd %dh%02dm%02ds", int(up.Hours())/24, int(up.Hours())%24, int(up.Minutes())%60, int(up.Seconds())%60))
			add("Uptime_sec", seconds(up))
			break
		}
	}
	add("CurrConns", max(current, 0))
	add("CumConns", total)
	add("CumReq", requests)
	for _, none := range []string{"Maxconn", "Maxpipes", "PipesUsed", "Tasks", "Run_queue"} { // hatop quits if one is missing
		add(none, 0)
	}
	add("node", s.Node)
	return b.String()
}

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
		for j, srv := range p.Backends {
			op := map[bool]int{true: 2, false: 0}[srv.State == status.BackendUp || srv.State == status.BackendDrain] // running or stopped
			admin := map[status.BackendState]int{status.BackendMaint: 1, status.BackendDrain: 8}[srv.State]          // as forced by an operator
			well := map[bool]int{true: 3, false: 2}[srv.State != status.BackendDown]                                 // the last check's result
			addr := srv.Addr.Addr().String()
			if srv.Socket != "" {
				addr = "-"
			}
			fmt.Fprintf(&b, "%d %s %d %s %s %d %d %d %d %d 0 %d 0 0 0 0 0 - %d - 0 0 - - 0\n", i+len(s.Frontends)+2, p.Name, j+1, ServerName(srv),
				addr, op, admin, srv.Weight, ownWeight(srv), seconds(s.At.Sub(srv.Since)), well, srv.Addr.Port())
		}
	}
	return b.String()
}
