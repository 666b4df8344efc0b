// Package option declares the timeouts and limits of pools and frontends. The same structs serve Tandem's configuration
// file and lbcore. A field's tags give its key in the file (toml), its default and bounds there (default, min, max),
// and its name in the JSON that processes exchange (json). A key tagged only:"http" is refused in a frontend whose mode
// is not HTTP.
//
// A sender that does not know a field, such as an older version of Tandem, leaves the field zero. So zero must either
// select the behaviour that lbcore had without the field, or lie below the field's lower bound, in which case
// [SetDefaults] replaces it.
package option

import "time"

// PoolTimeouts bound the phases of a backend connection. Zero means the default.
type PoolTimeouts struct {
	// Connect bounds the TCP and TLS handshakes. A request that can switch to another backend does so long before this
	// timeout. The long default is for the requests that cannot switch: it lets TCP's retransmissions outlast any
	// outage that is too short to mark the backend as down.
	Connect time.Duration `json:"connect_timeout" toml:"connect_timeout" default:"20s" min:"10ms" max:"1m"`
	// Server bounds the wait for the head of the response, and each later wait for more of its body. When it expires,
	// the client gets a 504 or a truncated response.
	Server time.Duration `json:"server_timeout" toml:"server_timeout" default:"30s" min:"100ms" max:"24h"`
	// Idle is how long an unused connection is kept. gunicorn closes connections after
	// 2 s, so the default makes sure that we close first.
	Idle time.Duration `json:"idle_timeout" toml:"idle_timeout" default:"1s" min:"10ms" max:"24h"`
}

// Limits bound one request. The zero value means the defaults.
type Limits struct {
	// Head bounds the request line and the header fields together, from 1024 to 65535 bytes. A larger request gets
	// status 431, or 414 if its request line alone is too long. If the head of a response exceeds the limit, the client
	// gets a 502.
	Head int `json:"max_head" toml:"max_header_bytes" default:"16384" min:"1024" max:"65535" only:"http"`
	// Body bounds a request body, in bytes. A larger one is answered with 413. 0 means no limit.
	Body int64 `json:"max_body" toml:"max_body_bytes" default:"0" min:"0" max:"1099511627776" only:"http"`
	// MinRate is the lowest rate, in bytes per second, at which a client may send a body or read a response. The rate
	// is averaged over the time in which the proxy waits for the client. Without this limit, a client could hold a
	// connection for ever by sending a byte now and then. FrontendTimeouts.Client is the grace period by which a client
	// may lag behind the rate.
	//
	// The maximum is 1 MiB per second. For lbcore, 0 means lbcore.DefaultMinRate and -1 means no limit. In the
	// configuration file and in the JSON between processes, 0 means no limit.
	MinRate int `json:"min_rate" toml:"min_rate" default:"128" min:"0" max:"1048576" only:"http"`
	// Fields bounds the number of header fields, and is at most 1000. The client gets a 431 if its request has more,
	// and a 502 if the response has more.
	Fields int `json:"max_fields,omitempty" toml:"max_header_fields" default:"100" min:"16" max:"1000" only:"http"`
}

// FrontendTimeouts bound the phases of a client connection. Zero means the
// default. All are exact to about 100 ms.
type FrontendTimeouts struct {
	// Handshake bounds the time from accept to the end of the TLS handshake (default 10 s). It has no toml tag, because
	// the configuration file sets it as frontend.tls.handshake_timeout.
	Handshake time.Duration `json:",omitempty"`
	// Header bounds the time until the head of a request is complete. It runs from the request's first byte, or from
	// accept or the end of the TLS handshake. When it expires, the client gets a 408, or no response if it has sent
	// nothing.
	Header time.Duration `json:"header_timeout" toml:"header_timeout" default:"10s" min:"100ms" max:"10m"`
	// Idle bounds how long a kept connection waits for its next request. Then the connection is closed.
	Idle time.Duration `json:"idle_timeout" toml:"idle_timeout" default:"60s" min:"100ms" max:"24h"`
	// Client bounds each wait for the client to send more of a body or to take more of a response.
	Client time.Duration `json:"client_timeout" toml:"client_timeout" default:"30s" min:"100ms" max:"24h" only:"http"`
	// HalfClose is how long a client that has closed its sending side may still wait for its response to begin. There
	// is one exception: a request that is unsafe to repeat, such as a POST, is exempt if it was queued when its client
	// closed.
	HalfClose time.Duration `json:"half_close_timeout" toml:"half_close_timeout" default:"2s" min:"10ms" max:"24h" only:"http"`
	// Tunnel closes a connection that has had no traffic in either direction for this long. It applies to connections
	// in lbcore.ModeTCP, to connections upgraded to another protocol, and to gRPC calls whose client may still send.
	Tunnel time.Duration `json:"tunnel_timeout" toml:"tunnel_timeout" default:"1h" min:"100ms" max:"168h"`
}
