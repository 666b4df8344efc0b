package rig

import (
	"fmt"
	"strings"
	"time"
)

// OnePool is the first part of a balancer's configuration with one pool. More of [pool.web] may
// follow.
const OnePool = `
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`

// SlowAdverts gives a configuration a longer advert interval, unless it has its own. The tests run beside those of
// other packages, and the host of a virtual machine may take a processor away for 0.1 s. That must not move a VIP in
// the middle of a test. The demo and the benchmarks use the defaults.
func SlowAdverts(conf string) string {
	if strings.Contains(conf, "advert_interval") {
		return conf
	}
	return strings.Replace(conf, "[cluster]\n", "[cluster]\nadvert_interval = \"50ms\"\n", 1)
}

// PairConf is the configuration of a balancer, with these lines in [cluster].
func PairConf(cluster string) string {
	return SlowAdverts(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
` + cluster + `
[proxy]
timeout = "4s"
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
`)
}

// SecondVIP adds a VIP to a configuration.
const SecondVIP = "[[vip]]\naddress = \"192.168.42.43\"\n"

// SecureWeb adds a frontend with TLS, whose certificate is the file RenewedCertificate.
const SecureWeb = "[[frontend]]\nlisten = \":443\"\npool = \"web\"\ntls = { certificates = [\"" + RenewedCertificate + "\"] }\n"

// PlainWeb returns a frontend for the pool web.
func PlainWeb(port int) string {
	return fmt.Sprintf("[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n", port)
}

// Tracked has a track that fails while the file DIR/NODE-is-unwell exists. The test replaces DIR.
const Tracked = OnePool + `
[track.file]
command = ["/bin/sh", "-c", "! test -e DIR/$TANDEM_NODE-is-unwell"]
interval = "100ms"
`

// Briefly returns a configuration whose drains last two seconds.
func Briefly(conf string) string {
	return strings.Replace(conf, "[proxy]\n", "[proxy]\ndrain_time = \"2s\"\n", 1)
}

// twoGroups has two VIPs, each in its own group, without a preferred node.
const twoGroups = `
[[vip]]
address = "192.168.42.42"
group = "a"
[[vip]]
address = "192.168.42.43"
group = "b"
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
[proxy]
drain_time = "4s"
`

// AllowAgents is the line with which a pool that lists its servers also takes the site's agents.
const AllowAgents = "allow = [\"192.168.42.0/24\"]\n"

// AllowAll is the line with which a frontend admits every client.
const AllowAll = "allow = ['0.0.0.0/0', '::/0']\n"

// Mode returns the lines that give a frontend a mode, and open it as far as the mode allows.
func Mode(mode string) string {
	lines := fmt.Sprintf("mode = %q\n", mode)
	switch mode {
	case "nat":
		return lines + "protocol = 'both'\n" + AllowAll
	case "forward":
		return lines + "protocol = 'both'\n"
	}
	return lines
}

// Layer4Conf forwards port 3000 of the VIP to the apps, which listen on the VIP themselves. More of [pool.whole] may
// follow. In the status, this pool comes after web.
const Layer4Conf = `
[[frontend]]
listen = ":3000"
mode = "forward"
protocol = "both"
pool = "whole"
[pool.whole]
`

// RelayedAdverts is for tests in which only the agents' relays keep the backup from a takeover. An agent has no real-time
// priority, and may wait a second for a processor. A backup that got no answer would take over within RelayedTakeover.
const RelayedAdverts = `advert_interval = "500ms"`

// RelayedTakeover is the time within which a backup with RelayedAdverts takes over.
const RelayedTakeover = 4 * time.Second

// SpreadConf returns the configuration of a pair that shares the VIP's connections.
func SpreadConf() string {
	return strings.Replace(PairConf(""), `address = "192.168.42.42"`, "address = \"192.168.42.42\"\nspread = true", 1)
}

// ThreeBalancers is for tests that need a third balancer, which runs on the host of an app.
var ThreeBalancers = []string{"lb1", "lb2", "web3"}

// TranslationConf translates port 7 of the VIPs to port 7000 of the backends. It takes more VIPs, more keys of the
// frontend, and the keys of the pool. Without allow among the keys, the frontend has AllowAll.
func TranslationConf(vips, frontend, pool string) string {
	if !strings.Contains(frontend, "allow = ") {
		frontend = AllowAll + frontend
	}
	return SlowAdverts(fmt.Sprintf(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
[[vip]]
address = "192.168.42.42"
%s
[[frontend]]
listen = ":7"
mode = "nat"
protocol = "both"
pool = "echo"
%s
[pool.echo]
%s
[pool.echo.check]
tcp = true
interval = "200ms"
timeout = "3s"
`, vips, frontend, pool))
}
