package main

import (
	"fmt"
	"strings"
	"time"
)

// A setting is how keepalived is configured for a run.
type setting struct {
	name     string
	advert   string        // advert_int, seconds
	realTime bool          // SCHED_FIFO and locked memory: root only
	notice   time.Duration // how long it takes to notice a fault and act, if it notices it at all
	start    time.Duration // faults wait this long, until the announcements of the start are over
}

// A node that became MASTER announces itself again 5 s later (garp_master_delay). This must not happen after
// the other node's takeover. With adverts every second, the takeover itself takes 3.6 s.

// settings are keepalived's default, a cautious choice, and the fastest possible one.
var settings = []setting{
	{name: "keepalived-1s", advert: "1", notice: 4500 * time.Millisecond, start: 2 * time.Second},
	{name: "keepalived-0.1s", advert: "0.1", notice: 2 * time.Second, start: 5500 * time.Millisecond},
	{name: "keepalived-0.01s-rt", advert: "0.01", realTime: true, notice: 2 * time.Second, start: 5500 * time.Millisecond},
}

// Where the peers' programs are in Debian.
const (
	keepalivedPath = "/usr/sbin/keepalived"
	haproxyPath    = "/usr/sbin/haproxy"
	killallPath    = "/usr/bin/killall"
	peerRemedy     = "apt-get install keepalived haproxy psmisc"
)

// haproxyConf returns the file of balancer number i. It has Debian's defaults, the VIP, and the node's own
// address, by which an administrator can look at a backup.
func haproxyConf(i int) string {
	var b strings.Builder
	fmt.Fprintf(&b, `defaults
	mode http
	timeout connect 5000
	timeout client 50000
	timeout server 50000
frontend site
	bind %v:%d transparent
	bind %s
	default_backend web
backend web
	balance roundrobin
	option httpchk GET /healthz
`, vip, sitePort, balancers[i].at(sitePort))
	for _, a := range apps {
		fmt.Fprintf(&b, "\tserver %s %s check\n", a.name, a.at(appPort))
	}
	return b.String()
}
