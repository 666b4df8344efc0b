package security

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/acmetest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// If nothing listens on port 80, the proof is a TLS certificate. A single balancer needs no key for that.
func TestACertificateIsOrderedThroughPort443Alone(t *testing.T) {
	s := rig.NewSite(t)
	dir := s.Authority()
	s.Configured("lb1", fmt.Sprintf(`
[control]
state_dir = %q
[acme]
directory = "https://%s:14000%s"
ca_file = %q
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":443"
pool = "web"
tls = { names = ["www.example.com"] }
[pool.web]
`, filepath.Join(dir, "lb1"), rig.AuthorityAddr, acmetest.DirectoryPath, filepath.Join(dir, "own.pem")))
	s.StartApp("web1")
	s.Until("clients trust the certificate", func() (bool, string) {
		_, _, err := s.DialTLS(rig.Trusting(t, dir, "www.example.com"))
		return err == nil, fmt.Sprint(err)
	})
}

// The authority has issued a certificate, and the active loses power before any balancer has it. The backup, which
// knows of the order, takes the VIP and fetches the certificate. When the former active is back, it gets it from its
// peer.
func TestACertificateIsOrderedOnceThoughTheActiveLosesItsPower(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := s.Authority()
	rig.Write(t, filepath.Join(dir, "hold"), "")
	var once sync.Once
	release := func() { once.Do(func() { os.Remove(filepath.Join(dir, "hold")) }) }
	defer release()
	read := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(dir, name))
		return string(data)
	}
	conf := func(lb string) string {
		return strings.Replace(rig.PairConf(fmt.Sprintf("balancer_key_file = %q", s.KeyFile(lb+".key", rig.Key('a')))), "[[vip]]", fmt.Sprintf(`
[control]
state_dir = %q
[acme]
directory = "https://%s:14000%s"
ca_file = %q
[[vip]]`, filepath.Join(dir, lb), rig.AuthorityAddr, acmetest.DirectoryPath, filepath.Join(dir, "own.pem")), 1) + `
[[frontend]]
name = "https"
listen = ":443"
pool = "web"
[frontend.tls]
names = ["www.example.com"]
email = "admin@example.com"
`
	}
	file := func(lb string) string { return filepath.Join(dir, lb+".toml") }
	for _, lb := range []string{"lb1", "lb2"} {
		rig.Write(t, file(lb), conf(lb))
		s.Start(lb, "lb", "--config", file(lb))
	}
	active := s.Settled()

	// Until there is a certificate, clients can read why.
	_, state, err := s.DialTLS(&tls.Config{ServerName: "www.example.com", InsecureSkipVerify: true})
	if err != nil || !strings.Contains(state.PeerCertificates[0].Subject.CommonName, "no certificate yet") {
		t.Errorf("before there is a certificate: %v, %v", state.PeerCertificates, err)
	}
	s.Until("the authority has issued a certificate", func() (bool, string) { return read("finished") != "", "" })
	s.Power(active, false)
	release()
	s.UntilOwnedBy(rig.Other(active))

	shown := func(name string) (serial string) {
		t.Helper()
		s.Until("clients trust the certificate for "+name, func() (bool, string) {
			_, state, err := s.DialTLS(rig.Trusting(t, dir, name))
			if err == nil {
				serial = state.PeerCertificates[0].SerialNumber.String()
			}
			return err == nil, fmt.Sprint(err)
		})
		return serial
	}
	first := shown("www.example.com")

	s.Power(active, true)
	s.Start(active, "lb", "--config", file(active))
	s.UntilFit(active)
	s.Until("the one that was lost has it", func() (bool, string) {
		var st struct {
			Certificates []struct {
				Names    []string
				NotAfter time.Time `json:"not_after"`
			}
		}
		err := s.GetJSON(active, "/v1/status", &st)
		return err == nil && len(st.Certificates) == 1 && !st.Certificates[0].NotAfter.IsZero(), fmt.Sprint(st, err)
	})
	if out, err := s.Tandem(rig.Other(active), "handover"); err != nil {
		t.Fatalf("handover: %s, %v", out, err)
	}
	s.UntilOwnedBy(active)
	if second := shown("www.example.com"); second != first || read("finished") != "one\n" {
		t.Errorf("certificates %s and %s; finished orders: %q", first, second, read("finished"))
	}

	// A reload adds a name. Only its certificate is ordered.
	for _, lb := range []string{"lb1", "lb2"} {
		rig.Write(t, file(lb), strings.Replace(read(lb+".toml"), `names = ["www.example.com"`, `names = ["www.example.com", "shop.example.com"`, 1))
		if out, err := s.Tandem(lb, "reload"); err != nil || !strings.Contains(out, "frontend.https.tls.names") {
			t.Fatalf("reload of %s: %q, %v", lb, out, err)
		}
	}
	shown("shop.example.com")
	if again := shown("www.example.com"); again != first || read("finished") != "one\none\n" {
		t.Errorf("certificates %s and %s; finished orders: %q", first, again, read("finished"))
	}

	if out, err := s.Tandem(rig.Other(active), "renew", "--new-key", "blog.example.com"); err == nil {
		t.Errorf("a name that is not ordered: %s", out)
	}
	_, err = s.Tandem(rig.Other(active), "renew", "--new-key", "WWW.example.com")
	s.Must(err)
	s.Until("clients get another certificate", func() (bool, string) { return shown("www.example.com") != first, "" })
}
