package haproxyapi

import (
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// infoLines are the lines of "show info", in their order.
var infoLines = strings.Fields(`Name Version Release_date Nbproc Process_num Pid Uptime Uptime_sec CurrConns CumConns CumReq
	Maxconn Maxpipes PipesUsed Tasks Run_queue node ConnRate SessRate CumSslConns DroppedLogs TotalBytesOut BytesOutRate
	Start_time_sec`)

// Process returns what is known of the proxy as a whole, by the names of "show info".
func Process(s status.Status) Row {
	r := Row{"Name": "Tandem", "Release_date": "-", "Nbproc": "1", "Process_num": "1", "node": s.Node}
	r["Version"] = "2.6.0-tandem-" + s.Version // from HAProxy's version, tools conclude which commands it has
	for _, p := range s.Processes {
		if p.Name == "proxy" && p.Doing != status.ProxyDraining {
			up := seconds(s.At.Sub(p.Since))
			r["Uptime"] = fmt.Sprintf("%dd %dh%02dm%02ds", up/86400, up/3600%24, up/60%60, up%60)
			r.set("Uptime_sec", up)
			r.set("Pid", uint64(p.PID))
			r.set("Start_time_sec", uint64(max(p.Since.Unix(), 0)))
			break
		}
	}
	if s.MaxConn > 0 {
		r.set("Maxconn", uint64(s.MaxConn))
	}
	r.set("DroppedLogs", s.AccessLog.Lost)
	r.addFrontends(s.Frontends)
	return r
}

func (r Row) addFrontends(frontends []status.Frontend) {
	var (
		sum        status.Frontend
		live       status.Live
		handshakes uint64
	)
	for _, f := range frontends {
		sum.Current += f.Current
		sum.Connections += f.Connections
		sum.Requests += f.Requests
		sum.BytesOut += f.BytesOut
		if f.TLS != nil {
			handshakes += f.TLS.Handshakes
		}
		if f.Live != nil {
			live.Connections += f.Live.Connections
			live.BytesOut += f.Live.BytesOut
		}
	}
	r.set("CurrConns", uint64(max(sum.Current, 0)))
	r.set("CumConns", sum.Connections)
	r.set("CumReq", sum.Requests)
	r.set("CumSslConns", handshakes)
	r.set("TotalBytesOut", sum.BytesOut)
	r.setRate("ConnRate", live.Connections)
	r.setRate("SessRate", live.Connections)
	r.setRate("BytesOutRate", live.BytesOut)
}

// Info returns the text of "show info".
func Info(s status.Status) string {
	r := Process(s)
	for _, name := range []string{"Maxconn", "Maxpipes", "PipesUsed", "Tasks", "Run_queue"} { // hatop quits if one is missing
		if r[name] == "" {
			r[name] = "0"
		}
	}
	var b strings.Builder
	for _, name := range infoLines {
		if value, known := r[name]; known {
			fmt.Fprintf(&b, "%s: %s\n", name, value)
		}
	}
	return b.String()
}
