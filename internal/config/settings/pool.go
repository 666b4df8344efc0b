package settings

import (
	"net/netip"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/check"
)

// Pool says how the proxy uses the backends of a pool. The backends are in [Members].
type Pool struct {
	PoolTimeouts

	Name           string        `json:"name"`
	Policy         string        `json:"policy" toml:"policy" default:"roundrobin" oneof:"roundrobin,leastconn,random,hash,first"` // roundrobin, leastconn, random, hash or first
	Hash           Hash          `json:"hash,omitzero"`
	RetryBudget    *RetryBudget  `json:"retry_budget,omitempty"`                                      // nil: none
	RetryDelay     time.Duration `json:"retry_delay,omitempty" toml:"retry_delay" min:"0s" max:"10s"` // 0: see RestartWait
	RestartWait    time.Duration `json:"restart_wait,omitempty"`                                      // how long a refused request keeps trying; 0 if the file sets retry_delay
	Outlier        Outlier       `json:"outlier,omitzero"`
	Sticky         *Sticky       `json:"sticky,omitempty"`                                                    // nil: clients get any backend
	SlowStart      time.Duration `json:"slowstart,omitempty" toml:"slowstart" default:"0s" min:"0s" max:"1h"` // how long the weight of a backend grows after it came up; 0: it does not
	MaxConn        int           `json:"maxconn,omitempty" toml:"maxconn" default:"0" min:"0" max:"1000000"`  // running requests on each backend; 0: no limit
	Queue          int           `json:"queue" toml:"queue" default:"1000" min:"0" max:"100000"`              // requests that may wait while all backends have reached MaxConn
	QueueTimeout   time.Duration `json:"queue_timeout,omitempty" toml:"queue_timeout" default:"5s" min:"10ms" max:"10m"`
	PanicThreshold int           `json:"panic_threshold,omitempty" toml:"panic_threshold" default:"0" min:"0" max:"100"` // if fewer percent of the backends are up, all backends get requests; 0: never
	Check          Check         `json:"check"`
	MaxIdle        int           `json:"max_idle" toml:"max_idle" default:"1000" min:"1" max:"10000"` // unused connections, for each event loop and backend
	Retries        int           `json:"retries" toml:"retries" default:"2" min:"0" max:"10"`         // on other backends, for requests that a backend certainly has not received

	CloseAfterResponse bool `json:"close_after_response,omitempty" toml:"close_after_response" default:"false"` // each connection serves one request

	OneBackup   bool `json:"one_backup,omitempty" toml:"one_backup" default:"false"` // while no other backend is up, only the first backup gets requests
	CloseOnDown bool `json:"close_on_down,omitempty"`                                // close the connections to a backend that goes down

	Failback string `json:"failback,omitempty"` // all or never; empty: new
	// Listing is set only if the file does not set Failback, so that the balancers may have servers of their own.
	Listing Listing `json:"listing,omitzero"`
	// KeepPresent lets the present server keep its sessions while it is down, until another server takes over. If it has
	// closed its port, it keeps them even then.
	KeepPresent bool `json:"keep_present,omitempty"`

	ErrorPages []ErrorPage `json:"error_pages,omitempty"` // they go before the frontend's

	SendProxy int      `json:"send_proxy,omitempty"`                                                // version of the PROXY header at the start of each connection; 0: none
	Protocol  string   `json:"protocol,omitempty" toml:"protocol" default:"http1" oneof:"http1,h2"` // http1 or h2
	TLS       *PoolTLS `json:"tls,omitempty"`                                                       // nil: plain text
}

// Listing has checksums of the servers of a pool, as the file spells them. Balancers compare them to learn whether they
// list the same servers.
type Listing struct {
	First uint32 `json:"first"` // of the server that is no backup
	All   uint32 `json:"all"`   // of all servers, in any order and role
}

// Affinity reports whether clients lose something for good when their backend leaves the pool for a moment.
func (p *Pool) Affinity() bool { return p.Sticky != nil || p.Policy == "hash" || p.CloseOnDown }

// Members contains the backends of a pool, and says which agents may join it. Only control needs it, not the proxy.
type Members struct {
	Name     string          `json:"name"` // of the pool
	Backends []StaticBackend `json:"backends,omitempty"`
	Allow    []netip.Prefix  `json:"allow,omitempty" toml:"allow" max:"100"` // networks from which agents may join

	AllowTags  [][2]string    `json:"allow_tags,omitempty"`                           // keys and values; an agent must have all
	BackupTags [][2]string    `json:"backup_tags,omitempty"`                          // apps of agents with all of these are backups; none: no app is
	SpeakFor   []netip.Prefix `json:"speak_for,omitempty" toml:"speak_for" max:"100"` // networks in which an agent may announce an address other than its own

	DefaultWeight int `json:"default_weight,omitempty" toml:"default_weight" default:"100" min:"1" max:"256"` // of the backends that state none

	Expected int `json:"expected,omitempty" toml:"expected_backends" default:"0" min:"0" max:"10000"` // how many are up when all is well; 0: all of them

	CloseOnDown bool `json:"close_on_down,omitempty"` // as in Pool
	Forwarded   bool `json:"forwarded,omitempty"`     // a frontend with mode = "forward" uses it
	Affinity    bool `json:"affinity,omitempty"`      // see Pool.Affinity
	Panics      bool `json:"panics,omitempty"`        // it has a PanicThreshold

	Relays []Relay `json:"relays,omitempty"` // the ways into the pool that [Routes] does not show

	MinBackends int           `json:"min_backends,omitempty" toml:"min_backends" default:"0" min:"0" max:"1000"`     // how many should be up; 0: no event is raised
	MinAfter    time.Duration `json:"min_after,omitempty" toml:"min_backends_after" default:"5s" min:"1s" max:"10m"` // how long there must be fewer before an event is raised
}

// StaticBackend is a backend in the configuration, with an address or a host name.
type StaticBackend struct {
	Addr      netip.AddrPort `json:"addr"`
	Socket    string         `json:"socket,omitempty"`    // instead of Addr: the path of a Unix socket on the balancer itself
	Host      string         `json:"host,omitempty"`      // instead of Addr: a name that control looks up; one that begins with "_" has SRV records
	Port      uint16         `json:"port,omitempty"`      // for Host; 0: SRV records contain it
	Addresses int            `json:"addresses,omitempty"` // how many of Host's addresses are used; 0: all
	Name      string         `json:"name,omitempty"`      // name for operators, besides the address
	Weight    int            `json:"weight"`              // 1 to 256
	MaxConn   int            `json:"maxconn,omitempty"`   // running requests; 0: the pool's limit
	Backup    bool           `json:"backup,omitempty"`    // gets requests only while no other backend is up

	StickyOnly bool   `json:"sticky_only,omitempty"` // gets only requests whose cookie names it
	Cookie     string `json:"cookie,omitempty"`      // its value of the sticky cookie; empty: a signature
	Unchecked  bool   `json:"unchecked,omitempty"`   // counts as up without a health check
	CheckPort  uint16 `json:"check_port,omitempty"`  // port for health checks; 0: the port of Addr

	Nameservers string `json:"nameservers,omitempty"` // for Host: "ADDRESS:PORT", separated by commas; empty: those of the system
}

// Lookup returns the name under which Host is watched: with its name servers after an "@", if it has its own.
func (b *StaticBackend) Lookup() string {
	if b.Nameservers == "" {
		return b.Host
	}
	return b.Host + "@" + b.Nameservers
}

// Hash has the settings of the policy "hash".
type Hash struct {
	On            string `json:"on"` // source, path or header
	Header        string `json:"header,omitempty"`
	BalanceFactor int    `json:"balance_factor,omitempty"` // percent of its share of requests that a backend may have; 0: no limit

	RandomFallback bool `json:"random_fallback,omitempty"` // a request without the header gets a random key
	Strict         bool `json:"strict,omitempty"`          // a key never goes to another backend while its own is up
}

// Sticky makes clients return to the backend that answered them, by a cookie. It contains secrets, so only the keeper
// and the proxy may have it.
type Sticky struct {
	Cookie   string        `json:"cookie"`
	Secrets  [][]byte      `json:"secrets,omitempty"` // the first one signs; none: the proxy makes one
	MaxAge   time.Duration `json:"max_age,omitempty"` // whole seconds; 0: until the browser is closed
	SameSite string        `json:"same_site"`         // lax, strict, none or unset
	Secure   string        `json:"secure,omitempty"`  // always or never; empty: over TLS
	Domain   string        `json:"domain,omitempty"`
	Scripts  bool          `json:"scripts,omitempty"` // the cookie is not HttpOnly
}

// RetryBudget limits the retries of a pool over the last ten seconds.
type RetryBudget struct {
	Percent   int `json:"percent"`    // of the requests
	PerSecond int `json:"per_second"` // allowed in addition
}

// Outlier says when backends that fail requests are ejected, and for how long.
type Outlier struct {
	Consecutive5xx    int           `json:"consecutive_5xx,omitempty" toml:"consecutive_5xx" default:"0" min:"0" max:"10000"`       // answers in a row; 0: they do not cause an ejection
	ConsecutiveErrors int           `json:"consecutive_errors,omitempty" toml:"consecutive_errors" default:"0" min:"0" max:"10000"` // errors in a row; 0: they do not cause an ejection
	EjectionTime      time.Duration `json:"ejection_time" toml:"ejection_time" default:"30s" min:"100ms" max:"24h"`                 // for the first ejection; the second in a row lasts twice as long, and so on
	MaxEjectionTime   time.Duration `json:"max_ejection_time" toml:"max_ejection_time" default:"5m" min:"100ms" max:"24h"`
	MaxEjected        int           `json:"max_ejected" toml:"max_ejected" default:"10" min:"1" max:"100"` // percent of the pool
}

// Check has the settings for health checks of a backend, or of an agent's app.
type Check struct {
	check.Question
	Command  []string      `json:"command,omitempty"` // a program that replaces Question; only for pools
	TLS      *PoolTLS      `json:"tls,omitempty"`     // nil: the pool's settings
	Plain    bool          `json:"plain,omitempty"`   // no TLS, even if the pool uses it
	Interval time.Duration `json:"interval" toml:"interval" default:"1s" min:"50ms" max:"1h"`
	Jitter   int           `json:"jitter,omitempty"` // percent of Interval by which each pause varies at random
	Timeout  time.Duration `json:"timeout" toml:"timeout" default:"3.5s" min:"10ms" max:"1m"`
	Rise     int           `json:"rise" toml:"rise" default:"2" min:"1" max:"100"` // successes in a row until a backend that is down counts as up
	Fall     int           `json:"fall" toml:"fall" default:"3" min:"1" max:"100"` // failures in a row until a backend that is up counts as down

	FastInterval time.Duration `json:"fast_interval,omitempty"` // while a backend is on its way up or down; 0: Interval
	DownInterval time.Duration `json:"down_interval,omitempty"` // while it is down; 0: Interval
}

// PoolTLS has the settings for TLS with the backends of a pool.
type PoolTLS struct {
	CAs         []byte       `json:"cas,omitempty"`         // PEM; authorities for the backends' certificates; none: those of the system
	ServerName  string       `json:"server_name,omitempty"` // name that the backends' certificates must have; empty: the backend's address
	MinVersion  uint16       `json:"min_version"`
	Certificate *Certificate `json:"certificate,omitempty"` // for backends that ask for one; nil: none
	Verify      bool         `json:"verify"`                // false: any certificate is accepted
	AnyName     bool         `json:"any_name,omitempty"`    // only the chain is verified

	CipherSuites []uint16 `json:"cipher_suites,omitempty"` // of TLS 1.2; none: those that Go considers safe
	SNIFromHost  string   `json:"sni_from_host,omitempty"` // "send" or "verify"; empty: the request's host is not sent as SNI
}

// ConsulPrefix begins the Host of a [StaticBackend] that stands for a service in a Consul catalog. The service's name
// follows, and then the tags that its instances must have, each after a comma.
const ConsulPrefix = "consul:"

// DefaultConsul is the default address of Consul's agent on its own host.
const DefaultConsul = "http://127.0.0.1:8500"

// Consul says where to find the catalog.
type Consul struct {
	Address    string `json:"address,omitempty"` // a URL without a path; empty: DefaultConsul
	Token      string `json:"token,omitempty"`
	Datacenter string `json:"datacenter,omitempty"` // empty: that of the agent asked
	CAs        []byte `json:"cas,omitempty"`        // PEM; none: those of the system
}

// UsesSystemRoots reports whether the system's root certificates verify the server.
func (c Consul) UsesSystemRoots() bool {
	return len(c.CAs) == 0 && strings.HasPrefix(strings.ToLower(c.Address), "https:")
}

// Relay is a way from a frontend with mode "tcp" or "udp" into a pool.
type Relay struct {
	Frontend   string `json:"frontend"`
	Listen     string `json:"listen"`
	UDP        bool   `json:"udp,omitempty"`
	ServerName string `json:"server_name,omitempty"` // as in Frontend.SNI, or NoTLS; empty: all other connections
}

// NoTLS is the Relay.ServerName for Frontend.PlainPool.
const NoTLS = "(no TLS)"
