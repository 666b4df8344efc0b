package main

// In these scenarios all processes of a proxy share a cgroup with memoryCap. Each transfer has a sender that is as fast
// as it can be, and a receiver that reads steadyRate.
const (
	memoryCap  = 256 << 20
	steadyRate = 200_000 // bytes/s
)

// The units of such a scenario.
const (
	steadyTransfers = "steady"
	memoryOfEach    = "kB each"
)

var cappedScenarios = []scenario{
	{name: "capped-1000", what: "1,000 downloads", unit: steadyTransfers, mode: loadDownload, conns: 1000, capped: true},
	{name: "capped-1000-memory", what: "1,000 downloads", unit: memoryOfEach, mode: loadDownload, conns: 1000, capped: true},
	{name: "capped-60", what: "60 downloads", unit: memoryOfEach, mode: loadDownload, conns: 60, capped: true},
	{name: "capped-tls", what: "60 downloads over TLS", unit: memoryOfEach, mode: loadDownload, conns: 60, capped: true, tls: true},
	{name: "capped-h2", what: "60 downloads over HTTP/2", unit: memoryOfEach, mode: loadDownload, conns: 60, capped: true, tls: true, h2: 1},
	{name: "capped-tcp", what: "60 downloads, passed on as bytes", unit: memoryOfEach, mode: loadDownload, conns: 60, capped: true, tcp: true},
	{name: "capped-upload", what: "60 uploads", unit: memoryOfEach, mode: loadUpload, conns: 60, capped: true},
}
