package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// clientCertificates runs the page's commands, and makes the site's own certificate.
func (r *reader) clientCertificates() {
	r.webApps()
	r.makeCertificates()
}

func (r *reader) makeCertificates() {
	if _, err := exec.LookPath("openssl"); err != nil {
		testenv.Missing(r.t, "openssl: apt-get install openssl")
	}
	cmd := exec.Command("/bin/sh", "-ec", r.block("openssl ")+`
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=site -addext subjectAltName='DNS:*.example.com,DNS:example.com' -keyout site.key -out site.pem
cat site.pem site.key > example.com.pem`)
	cmd.Dir = r.home
	if out, err := cmd.CombinedOutput(); err != nil {
		r.t.Fatalf("%v: %s", err, out)
	}
	for _, name := range []string{"example.com.pem", "clients-ca.pem"} {
		text, err := os.ReadFile(filepath.Join(r.home, name))
		r.must(err)
		r.beside[name] = string(text)
	}
	r.curlrc("connect-to = \"::%s:\"\ncacert = %s/site.pem\n", vip, r.home)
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
		r.t.Errorf("the key that was used up gets %s, and another %s", used, other)
	}
	for _, lb := range balancers {
		if out, _ := r.tandem(lb, "status", "--json"); strings.Contains(out+r.logs[lb].String(), "hush-hush") {
			r.t.Errorf("%s shows the key", lb)
		}
	}
}
