package manual

import (
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// Without verifyhost, HAProxy verifies only the chain. The certificate of these servers lacks their addresses.
func TestAnImportedPoolVerifiesOnlyTheChain(t *testing.T) {
	rig.Tagged(t, rig.Short)
	r := newReader(t, "kubernetes")
	r.apiServers()
	rig.Write(t, r.home+"/ca.pem", r.beside["kubernetes-ca.crt"])
	rig.Write(t, r.home+"/haproxy.cfg", strings.ReplaceAll(`
listen requests
    mode http
    bind :80
    server a 192.168.42.21:6443 check ssl verify required ca-file DIR/ca.pem
listen checks
    mode tcp
    bind :443
    server b 192.168.42.22:6443 check check-ssl verify required ca-file DIR/ca.pem
`, "DIR", r.home))
	r.Conf = r.WithImportedKeys(r.Run("lb1", "import", r.home+"/haproxy.cfg")) + "\n[[vip]]\naddress = '192.168.42.42'\n"
	r.StartLB("lb1")
	r.expect("client$ curl -sk http://192.168.42.42/name https://192.168.42.42/name", "web1", "web2")
}
