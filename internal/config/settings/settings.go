// Package settings defines the settings of a balancer's processes, with one type for each subject. Package config fills
// them from the file. The keeper adds this node's name and the issued certificates, and passes them on.
//
// A field with a tag "toml" declares a key of the file, whose value package config puts there without further code.
//
// During an upgrade, a proxy or a keeper of another version reads their JSON. So fields may be added, but never renamed
// or removed.
package settings

import (
	"net/netip"
	"time"
)

// Hook is a program that is started by events. The runner of its user runs it; control says when.
type Hook struct {
	Name        string            `json:"name"`
	Events      []string          `json:"events"`              // as in package hook
	Argv        []string          `json:"argv"`                // the program, an absolute path, and its arguments
	Format      string            `json:"format"`              // json or serf
	SerfTags    map[string]string `json:"serf_tags,omitempty"` // tags of this balancer, in Serf's form
	User        string            `json:"user"`
	Timeout     time.Duration     `json:"timeout"`     // after that the program is killed
	Concurrency int               `json:"concurrency"` // programs of this hook that may run at the same time
	Queue       int               `json:"queue"`       // events that may wait
	ActiveOnly  bool              `json:"active_only,omitempty"`
}

// Template is a file that is rewritten whenever its text changes with the members, pools and backends. The runner of
// its user does that; control says when.
type Template struct {
	Source     string        `json:"source"`           // Go's text/template; an absolute path
	Sum        string        `json:"sum,omitempty"`    // checksum of the source; empty: this process cannot read it
	Target     string        `json:"target"`           // an absolute path
	Check      []string      `json:"check,omitempty"`  // a program that must accept the new file before it replaces the old one
	Reload     []string      `json:"reload,omitempty"` // a program to run afterwards
	User       string        `json:"user"`
	Timeout    time.Duration `json:"timeout"`    // for each program
	Quiescence time.Duration `json:"quiescence"` // how long the data must stay unchanged before the file is written
	Keep       int           `json:"keep"`       // earlier versions to keep next to the target
}

// StatsPool is a pool that always exists. Its only backend is the control process, which serves the counters in the
// form of HAProxy's statistics page.
const StatsPool = "@stats"

// MetricsPool has the same backend, which serves Tandem's metrics for Prometheus there, without a password.
const MetricsPool = "@metrics"

// MetricsMark is added to the secret in StatsHeader in requests for the metrics.
const MetricsMark = "/metrics"

// StatsHeader contains Secret in each request for the statistics.
const StatsHeader = "X-Tandem-Statistics"

// Statistics says which clients may see the statistics.
type Statistics struct {
	Users  []User `json:"users,omitempty"`  // none: all clients that the frontend accepts
	Admins []User `json:"admins,omitempty"` // may change the state of backends on the page
	Secret string `json:"secret,omitempty"` // proves to the control process that a request came through a frontend; empty without a balancer key
}

// Syslog is a collector of the access log.
type Syslog struct {
	Network  string `json:"network"` // udp, tcp or unixgram
	Address  string `json:"address"`
	Facility int    `json:"facility"`
	Tag      string `json:"tag"`
	RFC5424  bool   `json:"rfc5424,omitempty"` // otherwise messages follow RFC 3164
}

// User has a name and a password.
type User struct {
	Name string `json:"name"`
	Hash string `json:"hash"` // as in package password
}

// Auth lists the users who may make the requests that match a rule.
type Auth struct {
	Name  string `json:"name"`
	Realm string `json:"realm,omitempty"` // shown to clients; empty: Name
	Users []User `json:"users"`
}

// BGP says which routers learn where the VIPs are.
type BGP struct {
	Node       string        `json:"node"`
	AS         uint32        `json:"as"`
	HoldTime   time.Duration `json:"hold_time"` // whole seconds, at least 3
	All        bool          `json:"all"`       // every balancer that can serve announces the VIPs; otherwise only the active does
	Neighbours []Neighbour   `json:"neighbours"`
}

// Neighbour is one router.
type Neighbour struct {
	Addr     netip.AddrPort `json:"addr"`
	AS       uint32         `json:"as"`
	Password string         `json:"password,omitempty"` // for RFC 2385; empty: none
}
