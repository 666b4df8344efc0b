package delivery

import (
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// A client that keeps its connection would hold the drain for five minutes, which is longer than this test waits.
func TestAHostThatShutsDownDoesNotWaitForTheWholeDrain(t *testing.T) {
	testenv.ForFullCI(t)
	asked(t)
	t.Parallel()
	lan := newSegment(t)
	lb1, lb2, client := newMachine(t, "lb1"), newMachine(t, "lb2"), newMachine(t, "client")
	for m, addr := range map[*machine]string{lb1: "192.168.42.11", lb2: "192.168.42.12", client: "192.168.42.100"} {
		m.put(theRelease(t).deb, "/root/tandem.deb", 0o644)
		m.boot()
		lan.plug(m, addr)
	}
	for _, m := range []*machine{lb1, lb2} {
		m.run("dpkg -i /root/tandem.deb")
		m.write("/etc/tandem/tandem.toml", debConfig, 0o644)
		m.write("/etc/systemd/system/tandem.service.d/log.conf", "[Service]\nStandardError=append:/var/log/keeper\n", 0o644)
		m.run("systemctl daemon-reload; systemctl start tandem")
	}
	lb1.until("it can hand over without loss", func() (bool, string) {
		out, _ := lb1.try("tandem doctor")
		return strings.Contains(out, "to lb2 without loss"), out
	})
	client.write("/root/client", keptClient, 0o755)
	client.run("systemd-run --unit=client bash /root/client")
	client.until("the client has an answer", func() (bool, string) {
		out, err := client.try("cat /tmp/answers")
		return err == nil, out
	})

	lb1.run("systemctl --no-block poweroff")
	lb2.untilActive()
	lb2.until("lb1 has cut its drain short, and ended in order", func() (bool, string) {
		log, _ := os.ReadFile(lb1.path("/var/log/keeper"))
		_, afterwards, _ := strings.Cut(string(log), "the host shuts down")
		return strings.Contains(afterwards, "balancer ended"), string(log)
	})
}
