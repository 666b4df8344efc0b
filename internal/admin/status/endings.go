package status

import "time"

// Endings describe the requests and TCP connections of a pool or backend that have ended: see lbcore.Endings.
type Endings struct {
	NotConnected uint64 `json:"not_connected,omitempty"`
	OwnErrors    uint64 `json:"own_errors,omitempty"`
	ClientAborts uint64 `json:"client_aborts,omitempty"`
	ServerAborts uint64 `json:"server_aborts,omitempty"`
	Repeated     uint64 `json:"repeated,omitempty"`
	Moved        uint64 `json:"moved,omitempty"`
	Mean         Times  `json:"mean,omitzero"` // of the latest requests
	Max          Times  `json:"max,omitzero"`
}

// Times say how long the phases of a request took.
type Times struct {
	Queue    time.Duration `json:"queue"`
	Connect  time.Duration `json:"connect"`
	Response time.Duration `json:"response"`
	Total    time.Duration `json:"total"`
}

// Outages count the times in which a pool had no backend for new requests.
type Outages struct {
	Count   uint64        `json:"count"`
	Ended   time.Duration `json:"ended"` // the duration of those that are over
	Ongoing bool          `json:"ongoing"`
	Since   time.Time     `json:"since"` // when the last one began or ended
}
