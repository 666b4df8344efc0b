package delivery

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// keptClient keeps one connection to the VIP. It sends one request at once, and another one when /tmp/again exists.
const keptClient = `exec 3<>/dev/tcp/192.168.42.42/80
ask() { printf 'GET / HTTP/1.1\r\nHost: x\r\n\r\n' >&3; while read -r line <&3; do case $line in HTTP/*) echo "$line" >> /tmp/answers;; $'\r') break;; esac; done; }
ask
until test -e /tmp/again; do sleep 0.1; done
ask
`

// When a keeper has died, systemd starts another one. The proxy serves meanwhile, and the new keeper adopts it with its
// connections.
func TestSystemdLetsTheNextKeeperAdoptTheProxy(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	m := debMachine(t)
	m.run("dpkg -i /root/tandem.deb")
	m.write("/etc/tandem/tandem.toml", debConfig, 0o644)
	m.run("systemctl start tandem")
	m.untilActive()
	m.write("/root/client", keptClient, 0o755)
	m.run("systemd-run --unit=client bash /root/client")
	answers := func() int {
		out, _ := m.try("cat /tmp/answers")
		return strings.Count(out, "HTTP/1.1 ")
	}
	m.until("the client has an answer", func() (bool, string) { return answers() == 1, m.journal() })

	const proxies = "pgrep -xf 'tandem proxy'"
	proxy, keeper := m.run(proxies), m.run("systemctl show -P MainPID tandem")
	m.run("kill -KILL " + keeper)
	m.until("systemd has started another keeper", func() (bool, string) {
		now, _ := m.try("systemctl show -P MainPID tandem; systemctl is-active tandem")
		return !strings.HasPrefix(now, keeper) && strings.HasSuffix(now, "\nactive\n"), now
	})
	m.untilActive()
	m.want(proxies, strings.TrimSpace(proxy))
	m.run("touch /tmp/again")
	m.until("the client has another answer on the same connection", func() (bool, string) { return answers() == 2, m.journal() })

	// After an orderly stop there is no process and no VIP.
	m.run("systemctl stop tandem")
	m.want("pgrep -x tandem", "")
	m.nothingLeft()
}
