package manual

import (
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

func TestAReloadReadsTheSystemsRootsAgain(t *testing.T) {
	r := newReader(t, "kubernetes")
	r.apiServers()
	roots, err := os.CreateTemp("/tmp", "tandem-roots") // the proxy's user cannot enter a test's folder
	r.Must(err)
	defer os.Remove(roots.Name())
	defer roots.Close()
	r.Must(roots.Chmod(0o644))
	r.Env = []string{"SSL_CERT_FILE=" + roots.Name()}
	r.Conf = `
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
backends = ["192.168.42.21:6443"]
[pool.web.tls]
server_name = "kubernetes"
`
	r.StartLB("lb1")
	r.UntilSays("lb1", "backends", "unknown authority")
	rig.Write(t, roots.Name(), r.beside["kubernetes-ca.crt"])
	if said := r.Run("lb1", "reload"); !strings.Contains(said, "~ system.roots") {
		t.Fatalf("the reload says: %s", said)
	}
	r.expect("client$ curl -s http://192.168.42.42/name", "web1")
}
