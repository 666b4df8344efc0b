// Package status defines what a balancer reports about itself and the others, with one type for each subject. The
// processes of a balancer exchange these values. Control completes them. The admin API and the commands show the
// result, and the metrics are made from it.
//
// Users' programs and balancers of other versions read their JSON. So fields may be added, but never renamed or
// removed.
package status

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/limits"
)

// Status is everything that one balancer knows. Parts that have not been reported yet are empty.
type Status struct {
	Node           string            `json:"node"`
	Version        string            `json:"version"`
	At             time.Time         `json:"at"`
	KeeperAge      time.Duration     `json:"keeper_age"` // age of the keeper's report, which comes every second
	ProxyAge       time.Duration     `json:"proxy_age"`
	Since          time.Time         `json:"since"`
	Authenticated  bool              `json:"authenticated"`     // adverts are protected by the balancer key
	Encrypted      bool              `json:"encrypted"`         // gossip is protected by the gossip key
	Systemd        bool              `json:"systemd,omitempty"` // systemd has started this balancer
	AdvertInterval time.Duration     `json:"advert_interval"`
	Config         Config            `json:"config"`
	Adverts        Adverts           `json:"adverts"`
	Sessions       int               `json:"sessions"`                // agreed with other keepers; adverts are trusted only within a session
	Channels       int               `json:"channels"`                // open state channels to other keepers
	Maint          time.Time         `json:"maint,omitzero"`          // when maintenance of this node began; absent: it is not in maintenance
	StateError     string            `json:"state_error,omitempty"`   // why the state is not stored in state_dir
	StateRetried   bool              `json:"state_retried,omitempty"` // that ends by itself once the disk can be written
	DamagedFiles   []string          `json:"damaged_files,omitempty"` // files in state_dir that were found empty or cut, each as a clause
	ShortOfCPU     time.Time         `json:"short_of_cpu,omitzero"`   // when the proxy last waited for a processor longer than it worked
	Groups         []Group           `json:"groups"`
	Tracks         []Track           `json:"tracks,omitempty"`
	Processes      []Process         `json:"processes"`
	Frontends      []Frontend        `json:"frontends"`
	Pools          []Pool            `json:"pools"`
	Members        []Member          `json:"members"`
	Outside        []Outside         `json:"outside,omitempty"` // apps that are in no pool; only the first 64
	Failed         []FailedApp       `json:"failed,omitempty"`  // by pool and name; at most 1000
	Labels         []Label           `json:"labels,omitempty"`  // what is not followed of containers' labels; only the first 200
	Hooks          []Hook            `json:"hooks,omitempty"`
	Templates      []Template        `json:"templates,omitempty"`
	Gossip         Gossip            `json:"gossip"`
	DroppedConns   map[string]uint64 `json:"dropped_conns,omitempty"` // closed because of a limit, by port: "status" or "gossip"
	Timeline       TimelineFile      `json:"timeline"`
	AccessLog      AccessLog         `json:"access_log"`
	Tracing        Tracing           `json:"tracing,omitzero"`
	MaxConn        int               `json:"maxconn,omitempty"` // the proxy's limit for all connections
	Memory         *Memory           `json:"memory,omitempty"`  // of the proxy; nil: it has not reported any

	// Shortage is what the proxy has lacked to open sockets, within the last 20 s.
	Shortage limits.Shortage `json:"shortage,omitempty"`

	Neighbours   []Neighbour   `json:"neighbours,omitempty"`   // BGP neighbours
	Consul       *Consul       `json:"consul,omitempty"`       // nil: it was not queried
	Certificates []Certificate `json:"certificates,omitempty"` // of all frontends
	Expiries     []Expiry      `json:"expiries,omitempty"`     // the first MaxExpiries that are due
	Rehearsal    *Rehearsal    `json:"rehearsal,omitempty"`    // the last one; nil: this balancer knows of none

	ForeignListeners []ForeignListener `json:"foreign_listeners,omitempty"` // only the first 16

	Blocks Blocks `json:"blocks,omitzero"`

	LatencyBounds []time.Duration `json:"-"` // for every Histogram
}

// Rehearsal is the result of a rehearsal that was ordered on this balancer (tandem rehearse).
type Rehearsal struct {
	At   time.Time `json:"at"`
	OK   bool      `json:"ok"`   // everything was as documented
	Text string    `json:"text"` // as a sentence
}

// Certificate is a certificate of a frontend.
type Certificate struct {
	Frontend string    `json:"frontend"`
	File     string    `json:"file,omitempty"`
	Names    []string  `json:"names"`
	NotAfter time.Time `json:"not_after"`
	Ordered  *Ordered  `json:"ordered,omitempty"` // nil: it comes from a file

	NotBefore time.Time `json:"not_before,omitzero"` // zero: it is not issued yet
	Flaw      string    `json:"flaw,omitempty"`      // why clients may refuse it, apart from its dates, as a clause
}

const (
	// RenewalLead is how long before its end a certificate should be renewed, unless its life is short.
	RenewalLead = 14 * 24 * time.Hour
	// MaxExpiries limits Status.Expiries.
	MaxExpiries = 100
)

// Expiry is the first of its kind to expire in a file. The frontends' own certificates are not among these.
type Expiry struct {
	Kind     string    `json:"kind"` // intermediate certificate, authority, revocation list, pool certificate or status certificate
	File     string    `json:"file"`
	Name     string    `json:"name"`
	Due      time.Time `json:"due"` // when it should have been renewed
	NotAfter time.Time `json:"not_after"`
	Vital    bool      `json:"vital,omitempty"` // handshakes are sure to fail afterwards
}

// OrderStage is where an order of a certificate has failed.
type OrderStage string

// The stages.
const (
	StageConnect OrderStage = "connect" // the authority was not reached
	StageOrder   OrderStage = "order"   // the account or the order was refused
	StageProof   OrderStage = "proof"   // over port 80 or 443
	StageDNS     OrderStage = "dns"     // the proof by a DNS record
)

// Ordered describes a certificate that this or another balancer orders. While there is none yet, its NotAfter is zero.
type Ordered struct {
	Authority string     `json:"authority"`
	Next      time.Time  `json:"next,omitzero"`      // when to renew it, or to try again
	Failures  int        `json:"failures,omitempty"` // in a row
	Error     string     `json:"error,omitempty"`    // of the last failure
	Stage     OrderStage `json:"stage,omitempty"`    // likewise
}

// Config says which configuration is in effect.
type Config struct {
	Hash string `json:"hash"` // 16 hexadecimal digits, equal on balancers whose files have the same settings
	// Others are the balancers with another configuration, by name. Their reports may be a gossip interval old.
	Others []string `json:"others,omitempty"`
	// NotCompared are balancers that cannot tell what is in effect on them, such as those of another version.
	NotCompared []string `json:"not_compared,omitempty"`
	// Digest is like Hash, but also covers the contents of named files, such as certificates.
	Digest      string        `json:"digest,omitempty"`
	Differences []Differences `json:"differences,omitempty"` // for those of Others that have said where they differ
	Gaps        []Gap         `json:"gaps,omitempty"`        // what each other balancer lacks to serve this one's clients
	File        *File         `json:"file,omitempty"`        // nil: the configuration came from flags, or the version does not tell
	// Since is when the configuration was loaded: by a reload, or at the start of the control process, which also
	// counts the reloads.
	Since   time.Time `json:"since"`
	Loaded  uint64    `json:"loaded"`
	Refused uint64    `json:"refused"`

	Applied *Applied `json:"applied,omitempty"` // nil: the balancer does not take part in 'tandem apply'
}

// Gossip counts events of the cluster's messages since the control process started.
type Gossip struct {
	Ignored map[string]uint64 `json:"ignored"` // messages, by reason, which is a fixed word
	Relayed uint64            `json:"relayed"` // answers forwarded to balancers whose own path was broken
	// Subnets are those of this host when the control process started. They are set only while gossip has no key.
	Subnets []netip.Prefix `json:"subnets,omitempty"`
	// TurnedAway are the hosts that have tried to join in the last minute, without a key and from outside this host's subnets.
	TurnedAway []netip.Addr `json:"turned_away,omitempty"`
	// Strangers are the hosts that have tried to join in the last minutes with another gossip key, or without one.
	Strangers []netip.Addr `json:"strangers,omitempty"`
	// Keys are empty if gossip is not encrypted.
	Keys GossipKeys `json:"keys,omitzero"`
}

// AccessLog counts lines since the proxy started.
type AccessLog struct {
	Lines uint64 `json:"lines"` // written
	Lost  uint64 `json:"lost"`  // lines for which there was no room, or that could not be written
}

// Tracing counts the spans of requests since the proxy started.
type Tracing struct {
	Sent uint64 `json:"sent"` // received by a collector
	Lost uint64 `json:"lost"`
}

// Memory is the proxy's memory budget and its use, in bytes.
type Memory struct {
	Budget int64  `json:"budget"`
	Used   int64  `json:"used"`
	Low    bool   `json:"low,omitempty"` // the proxy is near its budget, or was in the last minute
	Shed   uint64 `json:"shed"`          // connections that were closed to stay within the budget

	Refused uint64 `json:"refused,omitempty"` // new connections for which it had no room
}

// TimelineFile is the state of the timeline itself.
type TimelineFile struct {
	Entries uint64 `json:"entries"` // so far, including those of earlier processes
	Damaged int    `json:"damaged"` // lines that could not be read at the start
	Lost    uint64 `json:"lost"`    // entries that were not written since the control process started
}

// Process is one process of a balancer, with its rights as reported by the kernel.
type Process struct {
	Name      string        `json:"name"`
	PID       int           `json:"pid"`
	Since     time.Time     `json:"since"`
	Restarts  int           `json:"restarts"`
	Ready     bool          `json:"ready"`
	UID       int           `json:"uid"`
	OwnUser   bool          `json:"own_user"`
	UserNote  string        `json:"user_note,omitempty"` // why OwnUser is false
	CapEff    string        `json:"cap_eff"`
	CapBnd    string        `json:"cap_bnd"`
	NoNewPriv bool          `json:"no_new_privs"`
	RSSBytes  int64         `json:"rss_bytes"`
	CPU       time.Duration `json:"cpu"`               // processor time used so far
	Doing     ProxyState    `json:"doing,omitempty"`   // for a proxy: serving, warming up, or draining
	Clients   int64         `json:"clients,omitempty"` // for a proxy: its connections

	LogDropped uint64 `json:"log_dropped,omitempty"` // lines of its log that standard error did not take
}

// Member is one process in the gossip cluster: a balancer or an agent.
type Member struct {
	Name  string         `json:"name"`
	Role  string         `json:"role"`
	State MemberState    `json:"state"` // alive, suspect, failed or left
	Addr  netip.AddrPort `json:"addr"`
	Since time.Time      `json:"since"`
	Apps  []App          `json:"apps,omitempty"` // for an agent

	Tags    map[string]string `json:"tags,omitempty"`    // as announced by the member
	Version string            `json:"version,omitempty"` // that it runs, or ran last

	Namesake netip.AddrPort `json:"namesake,omitzero"` // where a second live member of this name gossips
}

// App is one app of an agent, as the agent announces it.
type App struct {
	Pool   string         `json:"pool"`
	Addr   netip.AddrPort `json:"addr,omitzero"` // empty: it is not announced, since its check fails
	Weight int            `json:"weight"`
	Drain  bool           `json:"drain,omitempty"`
	Reason string         `json:"reason,omitempty"` // why it is not announced, if its agent says so
}

// Outside is an app that belongs or belonged to a member, and that is in no pool.
type Outside struct {
	Member string         `json:"member"`
	App    string         `json:"app"` // the ID that it would have in a pool
	Pool   string         `json:"pool"`
	Addr   netip.AddrPort `json:"addr,omitzero"`
	Why    string         `json:"why"`            // as a sentence
	Left   bool           `json:"left,omitempty"` // its agent has left in order, so it is not missed

	Refused bool `json:"refused,omitempty"` // it is healthy, but the pool does not take it

	Down  bool      `json:"down,omitempty"` // its agent runs, and finds it not well; it counts as a backend that is down
	Since time.Time `json:"since,omitzero"` // of Down
}

// FailedApp is an app whose agent has vanished without leaving. It is listed until it returns, is replaced or is dismissed.
type FailedApp struct {
	Pool  string         `json:"pool"`
	App   string         `json:"app"` // the ID that it had in the pool
	Addr  netip.AddrPort `json:"addr,omitzero"`
	Since time.Time      `json:"since"`
}

// AnnouncedNow is the reason for an app that will be in a pool in a moment, but is not yet.
const AnnouncedNow = "It was announced just now."

// Hook contains the results of one hook's programs since the control process started.
type Hook struct {
	Name     string    `json:"name"`
	Waiting  int       `json:"waiting"` // events
	Running  int       `json:"running"`
	Runs     uint64    `json:"runs"`      // programs that have ended
	Failed   uint64    `json:"failed"`    // those that failed, timeouts included
	TimedOut uint64    `json:"timed_out"` // killed after their timeout
	Dropped  uint64    `json:"dropped"`   // events that were lost because the queue was full
	Last     time.Time `json:"last,omitzero"`
	LastErr  string    `json:"last_error,omitempty"` // of the newest failure
	Failing  bool      `json:"failing,omitempty"`    // the newest run has failed
	Silent   bool      `json:"silent,omitempty"`     // it has failed without any output

	RunningSince time.Time `json:"running_since,omitzero"` // when the oldest running program began
}

// Template contains the results of one template since the control process started.
type Template struct {
	Target  string    `json:"target"`
	Changed uint64    `json:"changed"` // how often the target was written
	Failed  uint64    `json:"failed"`  // how often the target could not be written, or its reload failed
	Last    time.Time `json:"last,omitzero"`
	LastErr string    `json:"last_error,omitempty"` // empty: the last attempt succeeded
}

// Change is one difference between the configuration in effect and the file.
type Change struct {
	Key  string `json:"key"`
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	What string `json:"what"` // added, removed or changed
	Live bool   `json:"live"` // a reload can change it; otherwise the balancer must be restarted
	Text string `json:"text"` // the whole change, as a line for people
}

// MarshalJSONTo leaves out the histograms. They are for this balancer's metrics, and too long for people and for other
// balancers.
func (s Status) MarshalJSONTo(enc *jsontext.Encoder) error {
	type plain Status
	s.Frontends, s.Pools = slices.Clone(s.Frontends), slices.Clone(s.Pools)
	for i := range s.Frontends {
		f := &s.Frontends[i]
		f.Latency, f.Rules = Histogram{}, slices.Clone(f.Rules)
		for j := range f.Rules {
			f.Rules[j].Traffic = nil
		}
	}
	for i := range s.Pools {
		pool := &s.Pools[i]
		pool.Latency, pool.Backends = Histogram{}, slices.Clone(pool.Backends)
		for j := range pool.Backends {
			pool.Backends[j].Latency = Histogram{}
		}
	}
	return json.MarshalEncode(enc, (*plain)(&s))
}

// Brief returns the status without what grows with the number of sites: the rules, and the pools in which all backends
// are up and serve alike.
func (s Status) Brief() Status {
	s.Frontends = slices.Clone(s.Frontends)
	for i := range s.Frontends {
		s.Frontends[i].Rules = nil
	}
	s.Pools = slices.DeleteFunc(slices.Clone(s.Pools), func(p Pool) bool {
		allUp := len(p.Backends) > 0 && p.Up() == len(p.Backends)
		return allUp && p.Present == "" && !p.InMaintenance
	})
	return s
}

// Neighbour is a router that learns the VIPs, and the BGP session with it.
type Neighbour struct {
	Addr     netip.Addr `json:"addr"`
	AS       uint32     `json:"as"`
	Up       bool       `json:"up"`
	Since    time.Time  `json:"since"`           // when the session came up or went down
	Error    string     `json:"error,omitempty"` // why the session is down
	Routes   int        `json:"routes"`          // number of VIPs sent to it
	Sessions uint64     `json:"sessions"`        // so far
	Updates  uint64     `json:"updates"`         // sent
}

// Consul counts queries to a Consul catalog since the control process started.
type Consul struct {
	Answers  uint64 `json:"answers"`
	Failures uint64 `json:"failures"`
	Error    string `json:"error,omitempty"` // of the last query, if it failed
}
