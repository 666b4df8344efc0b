package settings

import (
	"crypto/sha256"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// Frontend accepts clients on one address and port, and sends their requests to pools.
type Frontend struct {
	FrontendTimeouts
	Limits

	Name   string `json:"name"`   // default: Listen as written in the file
	Listen string `json:"listen"` // ":80" for all addresses; see [Frontend.Addr]
	Pool   string `json:"pool"`   // empty: all requests are redirected, or those without a matching rule are refused

	Forwarded     string         `json:"forwarded" toml:"forwarded" default:"x-forwarded" oneof:"x-forwarded,forwarded,both,none" only:"http"` // x-forwarded, forwarded, both or none
	Trusted       []netip.Prefix `json:"trusted,omitempty" toml:"trusted" max:"100" only:"http"`                                               // proxies whose headers about their clients are passed on
	TrustedHeader string         `json:"trusted_header,omitempty"`                                                                             // in which they name their client; empty: X-Forwarded-For
	Via           string         `json:"via,omitempty"`                                                                                        // this balancer's name in the header Via; empty: none
	ClientHeader  string         `json:"client_address_header,omitempty"`                                                                      // header that tells backends the client's address; empty: none
	RequestID     string         `json:"request_id_header,omitempty"`                                                                          // header that tells backends a random ID for each request; empty: none
	RawPaths      bool           `json:"raw_paths,omitempty" toml:"raw_paths" default:"false" only:"http"`                                     // rules compare paths as they are written
	HostHeader    string         `json:"host_header,omitempty"`                                                                                // header that tells backends the host that the client asked for; empty: none
	Mode          string         `json:"mode,omitempty"`                                                                                       // http, tcp, udp, forward or nat
	NATSource     string         `json:"nat_source,omitempty"`                                                                                 // in mode nat: NATFromVIP, NATFromClient or an address
	SNI           [][2]string    `json:"sni,omitempty"`                                                                                        // server name and pool, for TLS that is passed on in mode tcp
	PlainPool     string         `json:"plain_pool,omitempty"`                                                                                 // for connections without TLS in mode tcp
	AcceptProxy   []netip.Prefix `json:"accept_proxy,omitempty" toml:"accept_proxy" max:"100"`                                                 // proxies whose connections begin with a PROXY header
	TLS           *TLS           `json:"tls,omitempty"`                                                                                        // nil: plain text
	HTTP2         HTTP2          `json:"http2"`
	HTTP3         *HTTP3         `json:"http3,omitempty"`       // nil: no HTTP/3
	Compression   *Compression   `json:"compression,omitempty"` // nil: answers stay unchanged

	RedirectHTTPS   int            `json:"redirect_https,omitempty"` // port to which all requests are redirected; 0: no redirect
	ResponseHeaders [][2]string    `json:"response_headers,omitempty"`
	Rules           []route.Rule   `json:"rules,omitempty"`      // in order
	Filters         []route.Filter `json:"filters,omitempty"`    // in order
	Auth            []Auth         `json:"auth,omitempty"`       // users for rules that ask for a password
	LogFormat       string         `json:"log_format,omitempty"` // of the access log: json or haproxy; empty: no log
	LogLine         string         `json:"log_line,omitempty"`   // with placeholders; it replaces LogFormat
	LogSample       int            `json:"log_sample,omitempty"` // one of this many successful requests is logged
	ErrorPages      []ErrorPage    `json:"error_pages,omitempty"`
	MaxConn         int            `json:"maxconn,omitempty" toml:"maxconn" default:"0" min:"0" max:"1000000"` // open connections; 0: no limit
	Sources         Sources        `json:"sources"`
	KeySecret       []byte         `json:"key_secret,omitempty"` // for limits by key

	Protocol string `json:"protocol,omitempty" toml:"protocol" default:"both" oneof:"both,tcp,udp"` // the only one that modes forward and nat carry; empty: both

	// In mode nat, these repeat two settings of the pool for the keeper, which knows no pools.
	NATByAddress   bool `json:"nat_by_address,omitempty"` // the policy is a hash of the source
	NATCloseOnDown bool `json:"nat_close_on_down,omitempty"`

	Labels       *FrontendLabels `json:"labels,omitempty"`        // nil: it takes no routes from labels
	LabelSecrets [][]byte        `json:"label_secrets,omitempty"` // for the sticky cookies of their services
}

// Addr returns Listen as an address. An invalid Addr in it means all addresses of both families. 0.0.0.0 and :: mean
// all addresses of their own family.
func (f *Frontend) Addr() netip.AddrPort { return ListenAddr(f.Listen) }

// ListenAddr is [Frontend.Addr] for a text in the form of Listen.
func ListenAddr(listen string) netip.AddrPort {
	listen, _, _ = strings.Cut(listen, "/")
	if digits, all := strings.CutPrefix(listen, ":"); all {
		port, _ := strconv.ParseUint(digits, 10, 16)
		return netip.AddrPortFrom(netip.Addr{}, uint16(port))
	}
	a, _ := netip.ParseAddrPort(listen)
	return a
}

// Covers reports whether a frontend that listens at an address, as [Frontend.Addr] has it, gets what is sent to a.
func Covers(listen, a netip.Addr) bool {
	return !listen.IsValid() || listen == a || a.IsValid() && listen.IsUnspecified() && listen.Is4() == a.Is4()
}

// Suffix is the end of Listen in modes in which lbcore does not listen. A TCP frontend may have the same address and
// port as a UDP one, which has another socket, or none.
func Suffix(mode string) string {
	if mode == "udp" || mode == "forward" || mode == "nat" {
		return "/" + mode
	}
	return ""
}

// UDP reports whether the proxy forwards datagrams.
func (f *Frontend) UDP() bool { return f.Mode == "udp" }

// Forwards reports whether packets go to the backends without the proxy, unchanged or translated.
func (f *Frontend) Forwards() bool { return f.Mode == "forward" || f.NAT() }

// NAT reports whether the kernel translates the addresses of packets on their way to the backends and back.
func (f *Frontend) NAT() bool { return f.Mode == "nat" }

// The values of NATSource that are not addresses.
const (
	NATFromVIP    = "vip"    // backends see an address of the VIP's group
	NATFromClient = "client" // backends see the client, and the balancers are their gateway
)

// Connects reports whether the proxy accepts connections.
func (f *Frontend) Connects() bool { return !f.UDP() && !f.Forwards() && !f.Datagrams() }

// datagrams is the mode of the result of [Frontend.Beside].
const datagrams = "http3"

// Datagrams reports whether this is the UDP socket of another frontend, for HTTP/3.
func (f *Frontend) Datagrams() bool { return f.Mode == datagrams }

// Beside returns an extra frontend for the UDP socket of HTTP/3. The socket is opened, kept and passed on under that
// frontend.
func (f *Frontend) Beside() Frontend {
	return Frontend{Name: f.Name, Listen: f.Listen + "/" + datagrams, Mode: datagrams}
}

// ListenText writes an address in the form of Listen.
func ListenText(a netip.AddrPort) string {
	if !a.Addr().IsValid() {
		return ":" + strconv.Itoa(int(a.Port()))
	}
	return a.String()
}

// Sources says which clients may connect, and limits each source of requests.
type Sources struct {
	Allow   []netip.Prefix `json:"allow,omitempty" toml:"allow" max:"1000"`                                   // empty: all clients
	Deny    []netip.Prefix `json:"deny,omitempty" toml:"deny" max:"1000"`                                     // refused, even if Allow contains them
	Conns   int            `json:"maxconn,omitempty" toml:"source_maxconn" default:"0" min:"0" max:"1000000"` // open connections of one source; 0: no limit
	Rate    *route.Rate    `json:"rate,omitempty"`                                                            // requests of one source, or connections in mode tcp; nil: no limit
	Prefix6 int            `json:"prefix6" toml:"source_prefix6" default:"64" min:"32" max:"128"`             // how many bits of an IPv6 address identify a source
	Table   int            `json:"table" toml:"source_table" default:"65536" min:"1024" max:"4194304"`        // how many sources are remembered

	ConnectFrom []netip.Prefix `json:"connect_from,omitempty" toml:"connect_from" max:"1000"` // of the connections themselves; empty: all
}

// HTTP2 has the settings for HTTP/2 with clients.
type HTTP2 struct {
	Enabled      bool `json:"enabled" toml:"enabled" default:"true"`                                                 // over TLS
	H2C          bool `json:"h2c" toml:"h2c" default:"false"`                                                        // over plain connections that begin with HTTP/2
	MaxStreams   int  `json:"max_concurrent_streams" toml:"max_concurrent_streams" default:"100" min:"1" max:"1000"` // running requests on one connection; more are refused
	StreamWindow int  `json:"stream_window" toml:"stream_window_bytes" default:"262144" min:"65535" max:"16777216"`  // bytes of one request's body that may be sent ahead
	Window       int  `json:"window" toml:"window_bytes" default:"8388608" min:"65535" max:"16777216"`               // the same for all requests of a connection together

	// A window that the file sets does not grow.
	StreamWindowSet bool `json:"stream_window_set,omitempty"`
	WindowSet       bool `json:"window_set,omitempty"`
}

// HTTP3 has the settings for HTTP/3 that HTTP/2 does not have.
type HTTP3 struct {
	Node   [4]byte `json:"node"`             // part of connection IDs
	Secret Secret  `json:"secret,omitempty"` // for stateless resets, the same on all balancers; none: the proxy makes one
}

// Mark identifies a node where there is no room for its name.
func Mark(node string) [4]byte {
	sum := sha256.Sum256([]byte(node))
	return [4]byte(sum[:4])
}

// Tracing says where to send the spans of requests. The zero value turns tracing off.
type Tracing struct {
	Endpoint string `json:"endpoint"`          // of OTLP over HTTP
	Sample   int    `json:"sample"`            // one of this many requests is recorded
	Node     string `json:"node"`              // this balancer
	Headers  string `json:"headers,omitempty"` // for the collector, a line "Name: value" for each; secret
}

// Compression says which responses are compressed, for clients that support it.
type Compression struct {
	Algorithms []string `json:"algorithms"` // gzip, br, zstd, in order of preference
	Types      []string `json:"types"`      // media types; a * at the end or the start matches anything
	MinBytes   int64    `json:"min_bytes"`
}

// ErrorPage is the body of the proxy's own responses with one status.
type ErrorPage struct {
	Status int    `json:"status"`
	Type   string `json:"type"` // Content-Type
	Body   []byte `json:"body"`
}

// TLS has a frontend's settings for TLS with clients. It contains private keys, so only the keeper and the proxy may
// have it.
type TLS struct {
	Certificates     []Certificate `json:"certificates"` // the first one is for clients that send no name, or one that no certificate has
	MinVersion       uint16        `json:"min_version"`  // as in crypto/tls
	CipherSuites     []uint16      `json:"cipher_suites,omitempty"`
	ClientCerts      string        `json:"client_certs,omitempty"`                                                // required or optional; empty: clients are not asked for one
	ClientCAs        []byte        `json:"client_cas,omitempty"`                                                  // PEM; the authorities for client certificates, and their revocation lists
	ClientCertHosts  []string      `json:"client_cert_hosts,omitempty" toml:"client_certificate_hosts" max:"100"` // whose clients are asked; empty: all
	ALPN             []string      `json:"alpn,omitempty" toml:"alpn" max:"16"`                                   // offered in mode tcp
	StrictSNI        bool          `json:"strict_sni,omitempty" toml:"strict_sni" default:"false"`                // refuse names that no certificate has
	Names            []string      `json:"names,omitempty"`                                                       // names whose certificates are ordered: see [Issued]
	SessionTickets   bool          `json:"session_tickets" toml:"session_tickets" default:"true"`
	TicketSecrets    [][]byte      `json:"ticket_secrets,omitempty"` // the first one seals; none: the proxy makes one
	HandshakeTimeout time.Duration `json:"handshake_timeout" toml:"handshake_timeout" default:"10s" min:"100ms" max:"10m"`
}

// Certificate is a chain and its key, both PEM.
type Certificate struct {
	File  string `json:"file,omitempty"` // the file that it was read from
	Chain []byte `json:"chain"`          // the server's own certificate, then the intermediate ones
	Key   Secret `json:"key"`
}

// Issued contains the certificates that authorities have issued for the names in [TLS], and the proofs that they want
// to see first. It contains private keys.
type Issued struct {
	Certificates map[string]Certificate `json:"certificates,omitempty"` // by name
	Proofs       []Proof                `json:"proofs,omitempty"`
}

// Proof is what an authority wants to see under a name: Text at /.well-known/acme-challenge/Token (RFC 8555, 8.3), or a
// certificate made from it (RFC 8737).
type Proof struct {
	Name  string `json:"name"`
	Token string `json:"token"`
	Text  string `json:"text"`
}

// Secret is hidden when a value that contains it is printed.
type Secret []byte

// String implements fmt.Stringer.
func (Secret) String() string { return "(secret)" }

// GoString implements fmt.GoStringer.
func (Secret) GoString() string { return "(secret)" }

// Routes contains the rules of one frontend, for people who ask where a request goes.
type Routes struct {
	Frontend string       `json:"frontend"`
	Listen   string       `json:"listen"` // as in ":80"
	TLS      bool         `json:"tls"`
	Pool     string       `json:"pool,omitempty"`  // for requests that match no rule; empty: they are answered with 404
	HTTPS    int          `json:"https,omitempty"` // port to which every request is redirected; 0: no redirect
	Rules    []route.Rule `json:"rules"`           // in order

	RawPaths bool            `json:"raw_paths,omitempty"` // as in Frontend
	Labels   *FrontendLabels `json:"labels,omitempty"`    // likewise

	Filters []route.Filter `json:"filters,omitempty"` // in order

	CertificateHosts []string `json:"certificate_hosts,omitempty"` // as TLS.ClientCertHosts
	BehindProxy      bool     `json:"behind_proxy,omitempty"`      // see [Frontend.BehindProxy]

	Allow []netip.Prefix `json:"allow,omitempty"` // allowed clients; none: all are allowed
	Deny  []netip.Prefix `json:"deny,omitempty"`  // refused clients, even if Allow contains them

	ConnectFrom []netip.Prefix `json:"connect_from,omitempty"` // where connections may come from; none: anywhere
}

// Routes returns the frontend's rules for the API.
func (f *Frontend) Routes() Routes {
	var hosts []string
	if f.TLS != nil {
		hosts = f.TLS.ClientCertHosts
	}
	return Routes{
		RawPaths: f.RawPaths, CertificateHosts: hosts, BehindProxy: f.BehindProxy(),
		Frontend: f.Name, Listen: f.Listen, TLS: f.TLS != nil, Pool: f.Pool, HTTPS: f.RedirectHTTPS, Rules: f.Rules, Filters: f.Filters,
		Allow: f.Sources.Allow, Deny: f.Sources.Deny, ConnectFrom: f.Sources.ConnectFrom, Labels: f.Labels,
	}
}

// BehindProxy reports whether proxies in front of the frontend may say how their clients have reached them.
func (f *Frontend) BehindProxy() bool { return len(f.Trusted)+len(f.AcceptProxy) > 0 }
