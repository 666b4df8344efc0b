package status

// NAT counts the traffic of a frontend with mode = "nat", since the keeper has started. A flow of datagrams counts as a
// connection.
type NAT struct {
	Connections uint64 `json:"connections"` // that this node has sent to a backend
	Denied      uint64 `json:"denied"`      // refused by allow or deny
	NoBackend   uint64 `json:"no_backend"`  // refused, since no backend was up
	BytesIn     uint64 `json:"bytes_in"`    // of IP packets from clients
	BytesOut    uint64 `json:"bytes_out"`   // of IP packets to clients

	// Open counts the tracked connections that have not ended; on a standby these are copies. ByBackend has those of the
	// pool's present backends.
	Open      int            `json:"open"`
	ByBackend map[string]int `json:"by_backend,omitempty"`
	PortsUsed float64        `json:"ports_used"` // the largest part of the source ports towards one backend, 0 to 1

	// A drain waits for the TCP connections among them. Accepting names the backends to which the kernel still gave new ones
	// while they were counted.
	Pool         string         `json:"pool,omitempty"`
	TCPByBackend map[string]int `json:"tcp_by_backend,omitempty"`
	Accepting    []string       `json:"accepting,omitempty"`
}

// Tracking describes the kernel's connection tracking, for a group with frontends that have mode = "nat".
type Tracking struct {
	Entries  int       `json:"entries"` // of the whole host
	Limit    int       `json:"limit"`
	Warnings []string  `json:"warnings,omitempty"` // what makes connections fail, or soon will, each with its remedy
	Findings []Finding `json:"findings,omitempty"` // the same with the remedies apart
}
