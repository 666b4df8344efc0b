package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// clientCertificates runs the page's commands, and makes the site's own certificate.
func (r *reader) clientCertificates() {
	r.webApps()
	r.makeCertificates()
}

func (r *reader) makeCertificates() {
	if _, err := exec.LookPath("openssl"); err != nil {
		testenv.Missing(r.T, "openssl: apt-get install openssl")
	}
	cmd := exec.Command("/bin/sh", "-ec", r.block("openssl ")+`
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=site -addext subjectAltName='DNS:*.example.com,DNS:example.com' -keyout site.key -out site.pem
cat site.pem site.key > example.com.pem`)
	cmd.Dir = r.home
	if out, err := cmd.CombinedOutput(); err != nil {
		r.T.Fatalf("%v: %s", err, out)
	}
	for _, name := range []string{"example.com.pem", "clients-ca.pem"} {
		text, err := os.ReadFile(filepath.Join(r.home, name))
		r.Must(err)
		r.beside[name] = string(text)
	}
	r.curlrc("connect-to = \"::%s:\"\ncacert = %s/site.pem\n", rig.VIP, r.home)
}

func (r *reader) onlyOneHostDemandsACertificate() {
	const status = `client$ curl -s -o /dev/null -w '%{http_code}' `
	r.expect("client$ curl -s -H 'X-Client-Subject: CN=root' https://www.example.com/headers | grep -E '^X-(Client|Forwarded-Proto)'", "X-Forwarded-Proto: https")
	r.expect(status+"https://admin.example.com/", "000")
	r.expect(status+"-H 'Host: admin.example.com' https://www.example.com/", "421")
}

// aKeyStaysLimited uses up a key, and finds it so after a reload and a handover.
func (r *reader) aKeyStaysLimited() {
	const request = `client$ curl -s -o /dev/null -w '%%{http_code}\n' -H 'X-API-Key: %s' '192.168.42.42/api?[1-%d]' | uniq`
	r.expect(fmt.Sprintf(request, "hush-hush", 21)+" | tail -1", "429")
	r.file = strings.Replace(r.file, "100/s", "101/s", 1)
	r.apply()
	r.handOver()
	// Asking again and again would use the key up anew, so the first response decides.
	once := func(key string) string { return r.expect(fmt.Sprintf(request, key, 1)+" | grep -v 000", "…") }
	if used, other := once("hush-hush"), once("other"); used != "429" || other != "200" {
		r.T.Errorf("the key that was used up gets %s, and another %s", used, other)
	}
	for _, lb := range rig.Balancers {
		if out, _ := r.Tandem(lb, "status", "--json"); strings.Contains(out+r.Logs[lb].String(), "hush-hush") {
			r.T.Errorf("%s shows the key", lb)
		}
	}
}
