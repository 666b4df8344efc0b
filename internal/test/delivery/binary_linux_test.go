package delivery

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A machine that has only the binary is backed up, emptied and restored as the manual says.
func TestTheBinaryAloneIsUninstalledAndRestored(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	r, m := theRelease(t), newMachine(t, "lb1")
	m.boot()
	newSegment(t).plug(m, "192.168.42.11")
	m.run("useradd --create-home --uid 1000 you && echo 'you ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/you")
	m.put(r.binary, "/usr/bin/tandem", 0o755)
	m.run("tandem init --vip 192.168.42.42 --wait 0 && systemctl enable --now tandem")
	m.untilActive()
	const sums = "sha256sum /etc/tandem/tandem.toml /etc/tandem/*.key"
	before := strings.TrimSpace(m.run(sums))
	steps := commands(t, "docs/operate/machines.md", "Back up and restore a site")
	m.typed(steps[0])

	for _, line := range commands(t, installPage, "Uninstall") {
		m.typed(line)
	}
	m.want("find /etc /usr /var/lib /var/log /run -name '*tandem*'; nft list tables; ip -o address show to 192.168.42.42", "")

	m.put(r.binary, "/usr/bin/tandem", 0o755)
	for _, line := range steps[1:] {
		if m.typed(line); strings.Contains(line, "systemctl") { // the rest is for the second balancer
			break
		}
	}
	m.untilActive()
	m.want(sums, before)
}
