package importer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

func TestTheReportHasNoSecretsAndNoEscapes(t *testing.T) {
	const start = "defaults\n mode http\nfrontend f\n bind :80\n default_backend b\n"
	const backend = "backend b\n server s 10.0.0.1:80 check\n"
	for _, text := range []string{
		start + ` http-request set-header Authorization "Bearer SECRET"` + "\n" + backend,
		start + ` http-request set-header X-Upstream Bearer\ SECRET%[src]` + "\n" + backend,
		start + ` http-request add-header X-Api-Key SECRET if { nbsrv(b) gt 1 }` + "\n" + backend,
		start + ` http-request deny unless { req.hdr(X-Token) -m str SECRET }` + "\n" + backend,
		start + " acl ok urlp(token) -m found SECRET\n http-request deny unless ok\n" + backend,
		start + " acl ok req.hdr(Authorization),lower -m len SECRET\n http-request deny unless ok\n" + backend,
		start + backend + " option httpchk GET /health?token=SECRET\n",
		start + backend + ` option httpchk GET / HTTP/1.1\r\nAuthorization:\ Basic\ SECRET` + "\n",
		start + backend + " option httpchk\n http-check send meth GET uri / hdr X-Auth SECRET\n",
		start + backend + " option tcp-check\n" + ` tcp-check send AUTH\ SECRET\r\n` + "\n",
		start + backend + " dynamic-cookie-key SECRET\n",
		start + backend + " http-request redirect location https://ann:SECRET@example.com/%[src]\n",
		"global\n setenv DB_PASSWORD SECRET\n" + start + backend,
		start + " no\x1b[2Jsuch \x1b]0;title\a \u009b2J \u202e\n" + backend,
		start + " use_backend \x1b[2J if { path /\x1b[2J }\n" + backend,
	} {
		r, err := Import([]draft.Source{{Name: "haproxy.cfg", Data: []byte(text)}}, draft.Options{})
		shown := fmt.Sprint(r.Report, err)
		if strings.Contains(shown, "SECRET") || strings.ContainsAny(shown+r.TOML, "\x1b\a\u009b\u202e") || err == nil && len(r.Report) == 0 {
			t.Errorf("%q\ngives %q", text, shown)
		}
	}
}
