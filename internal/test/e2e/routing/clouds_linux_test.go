package routing

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const cloudURL = "http://192.168.42.23:8080"

// doctlStandIn makes the two calls that the hook asks of doctl, which Debian does not have. A real doctl comes first in the PATH.
const doctlStandIn = `#!/bin/bash
set -euo pipefail
call() { curl -sS --fail-with-body -H @<(echo "Authorization: Bearer $DIGITALOCEAN_ACCESS_TOKEN") "$DIGITALOCEAN_API_URL/v2/reserved_ips/$1" "${@:2}"; }
case "$1 $2 $3" in
"compute reserved-ip get") call "$4" | sed -n 's/.*"droplet":{"id":\([0-9]*\).*/\1/p' ;;
"compute reserved-ip-action assign") call "$4/actions" --json "{\"type\": \"assign\", \"droplet_id\": $5}" ;;
*) exit 2 ;;
esac
`

// cloudKind is what one cloud needs and does.
type cloudKind struct {
	name, tool, debian string
	api                func(*cloudAPI) http.Handler
	address, idPrefix  string
	credentials        string // with <secret> in place of the secret
	refusal            string // in the hook's output, if the secret is wrong
	translates         bool   // packets arrive for the balancer's own address
}

var cloudKinds = []cloudKind{
	{
		"digitalocean", "curl", "curl", (*cloudAPI).digitalOcean, floatingIP, "",
		"DIGITALOCEAN_ACCESS_TOKEN=<secret>\nDIGITALOCEAN_API_URL=" + cloudURL, "401", true,
	},
	{
		"hetzner", "hcloud", "hcloud-cli", (*cloudAPI).hetzner, "4711", "",
		"\ufeff# as saved on Windows\r\nexport HCLOUD_TOKEN = \"<secret>\" \r\n\r\nUNUSED=$(exit 1)\r\nHCLOUD_ENDPOINT='" + cloudURL + "/v1'\r", "unauthorized", false,
	},
	{
		"aws", "aws", "awscli", (*cloudAPI).aws, "eipalloc-4711", "eni-",
		"AWS_EC2_METADATA_DISABLED=true\nAWS_ACCESS_KEY_ID=<secret>\nAWS_SECRET_ACCESS_KEY=other\nAWS_DEFAULT_REGION=eu-central-1\nAWS_ENDPOINT_URL=" + cloudURL, "AuthFailure", true,
	},
	{
		"openstack", "openstack", "python3-openstackclient", (*cloudAPI).openStack, "fip-4711", "port-",
		"OS_AUTH_TYPE=v3applicationcredential\nOS_APPLICATION_CREDENTIAL_ID=1\nOS_APPLICATION_CREDENTIAL_SECRET=<secret>\nOS_AUTH_URL=" + cloudURL + "/v3", "401", true,
	},
}

// newCloudSite puts each balancer into a subnet of its own, behind the router web3. So neither ARP nor multicast passes
// between them. The router has the cloud's API, and delivers the floating address where the API says. It has no way out.
func newCloudSite(t *testing.T, kind cloudKind) (*rig.Site, *cloudAPI) {
	t.Helper()
	s := rig.NewSiteOn(t, lab.Config{Segments: []string{"front", "lb1", "lb2"}})
	shell := func(host, script string) { s.Command(host, "/bin/sh", "-ec", "PATH=/usr/sbin:/sbin:$PATH; "+script) }
	for i, lb := range rig.Balancers {
		for host, n := range map[string]int{"web3": 1, lb: 10} {
			if err := s.Hosts[host].Attach(lb, netip.MustParsePrefix(fmt.Sprintf("10.%d.0.%d/24", i+1, n))); err != nil {
				t.Fatal(err)
			}
		}
		shell(lb, fmt.Sprintf("ip link set eth0 down; ip route add default via 10.%d.0.1", i+1))
	}
	shell("web3", "echo 1 > /proc/sys/net/ipv4/ip_forward")
	shell("web1", "ip route add default via 192.168.42.23")
	shell("client", "ip route add default via 192.168.42.23")

	api := &cloudAPI{url: cloudURL, route: func(id string) {
		own := fmt.Sprintf("10.%s.0.10", id[len(id)-1:])
		if kind.translates {
			shell("web3", fmt.Sprintf(`nft 'flush ruleset; table ip cloud { chain in { type nat hook prerouting priority 0; ip daddr %s dnat to %s; }; }'`, floatingIP, own))
		} else {
			shell("web3", fmt.Sprintf("ip route replace %s via %s", floatingIP, own))
		}
	}}
	l, err := s.Hosts["web3"].Listen("tcp", netip.MustParseAddrPort(strings.TrimPrefix(cloudURL, "http://")))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: kind.api(api)}
	go server.Serve(l)
	t.Cleanup(func() { server.Close(); api.moves.Wait() })
	return s, api
}

func TestTheHookOfEachCloudMovesItsFloatingAddress(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("../../../../deploy/cloud/floating-ip")
	if err != nil {
		t.Fatal(err)
	}
	for i, kind := range cloudKinds {
		t.Run(kind.name, func(t *testing.T) {
			if i == 0 {
				rig.Tagged(t, rig.Short)
			}
			if _, err := exec.LookPath(kind.tool); err != nil {
				testenv.Missing(t, "%s: apt-get install %s", kind.tool, kind.debian)
			}
			s, api := newCloudSite(t, kind)
			dir := rig.OpenDir(t)
			program, credentials := filepath.Join(dir, "floating-ip"), filepath.Join(dir, "cloud.env")
			for path, text := range map[string]string{program: string(script), filepath.Join(dir, "doctl"): doctlStandIn} {
				if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			setSecret := func(secret string) {
				text := strings.Replace(kind.credentials, "<secret>", secret, 1) + "\nPATH=/usr/local/bin:/usr/bin:/bin:" + dir
				if err := os.WriteFile(credentials, []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			args := []string{kind.name, credentials, kind.address, "lb1=" + kind.idPrefix + "1001", "lb2=" + kind.idPrefix + "1002"}
			// byHand runs the hook as the document says.
			byHand := func(lb, action string) (string, error) {
				var out testsite.Tail
				env := []string{"PATH=/usr/bin:/bin", "TANDEM_NODE=" + lb, "TANDEM_ACTION=" + action}
				p, err := s.Hosts[lb].Start(lab.Command{Path: "/bin/bash", Args: append([]string{program}, args...), Env: env, Stdout: &out, Stderr: &out})
				if err == nil {
					err = p.Wait()
				}
				return out.String(), err
			}
			wrong := strings.Repeat("x", len(cloudSecret))
			setSecret(wrong)
			if out, err := byHand("lb1", "claim"); err == nil || !strings.Contains(out, kind.refusal) || strings.Contains(out, wrong) {
				t.Errorf("with a wrong secret: %v\n%s", err, out)
			}
			setSecret(cloudSecret)

			s.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
			s.Conf = fmt.Sprintf(`
[cluster]
join = ["10.1.0.10", "10.2.0.10"]
[[vip]]
address = %q
interface = "eth1"
claim = "hook"
hook = ["/bin/bash", %q, "%s"]
hook_timeout = "45s"
[[frontend]]
listen = ":80"
pool = "web"
[pool.web]
backends = ["192.168.42.21:3000"]
`, floatingIP, program, strings.Join(args, `", "`))
			s.StartLB(rig.Balancers...)
			// servedThrough waits until the cloud delivers to the active balancer, and the client is served.
			servedThrough := func(lbs ...string) (active string) {
				t.Helper()
				s.Until(fmt.Sprint("the floating address is served through one of ", lbs), func() (bool, string) {
					api.mu.Lock()
					holder := api.holder
					api.mu.Unlock()
					for _, active = range lbs {
						if st, err := s.Status(active); err == nil && len(st.Groups) > 0 && st.Groups[0].State == "active" && strings.HasSuffix(holder, active[2:]) {
							_, err := s.GetFrom(netip.MustParseAddr(floatingIP))
							return err == nil, fmt.Sprint(err)
						}
					}
					return false, "the cloud delivers to " + holder
				})
				return active
			}
			active := servedThrough(rig.Balancers...)
			s.Until("the other is a backup", func() (bool, string) {
				st, err := s.Status(rig.Other(active))
				return err == nil && len(st.Groups) > 0 && st.Groups[0].State == "backup", fmt.Sprint(st, err)
			})
			s.Run(active, "handover")
			active = servedThrough(rig.Other(active))

			api.limit(1)
			s.Power(active, false)
			active = servedThrough(rig.Other(active))
			if out, err := byHand(active, "claim"); err != nil {
				t.Errorf("a second claim: %v\n%s", err, out)
			}
			if out, err := byHand(active, "release"); err != nil {
				t.Errorf("a release: %v\n%s", err, out)
			}
			servedThrough(active)
			if strings.Contains(s.Logs["lb1"].String()+s.Logs["lb2"].String(), cloudSecret) {
				t.Error("the secret stands in a log")
			}
		})
	}
}
