package config

import (
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

func parseWith(frontend, rest string) (*Config, error) {
	text := "[[frontend]]\nlisten = \":80\"\npool = \"web\"\n" + frontend + "\n[pool.web]\n" + rest + "\n"
	return Parse("tandem.toml", []byte(text), func(string) ([]byte, error) { return nil, fs.ErrNotExist })
}

func TestCollectorsHaveDefaultsAndOptions(t *testing.T) {
	cfg, err := parseWith("", `[access_log]`+"\n"+`syslog = ["/dev/log", "tcp://logs.example.com facility=daemon tag=lb rfc5424"]`)
	if err != nil {
		t.Fatal(err)
	}
	want := []settings.Syslog{
		{Network: "unixgram", Address: "/dev/log", Facility: 16, Tag: "tandem"},
		{Network: "tcp", Address: "logs.example.com:514", Facility: 3, Tag: "lb", RFC5424: true},
	}
	if !slices.Equal(cfg.Syslog, want) || cfg.Frontends[0].LogFormat != "json" {
		t.Errorf("%+v, format %q", cfg.Syslog, cfg.Frontends[0].LogFormat)
	}
}

func TestMistakesInLogsFormatsAndTheirKinAreNamed(t *testing.T) {
	const filter = "[[frontend.filter]]\n"
	for _, c := range [][3]string{
		{"", "[access_log]\nsyslog = [\"10.0.0.5:514\"]", "not the address of a syslog collector"},
		{"", "[access_log]\nsyslog = [\"/dev/log local0\"]", "no option"},
		{"", "[access_log]\nsyslog = [\"/dev/log facility=local8\"]", "no option"},
		{`log_format = "%ci %xy"`, "", "no placeholder %xy"},
		{`plain_pool = "web"`, "", "only with TLS passthrough"},
		{`trusted_header = "Real IP"`, "", "not the name of a header"},
		{filter + `pools = ["wbe"]`, "", "wbe"},
		{filter + `require_backends = ["web"]`, "", "not a pool and a count"},
		{filter + `require_backends = ["web=0"]`, "", "1 or more"},
		{filter + `format_request_headers = ["X-A: %ST"]`, "", "no value in a request"},
		{filter + `format_request_headers = ["Content-Length: %cp"]`, "", "Content-Length"},
		{filter + `format_response_headers = ["X-A: %HU"]`, "", "no value in a response"},
		{"", `nameservers = ["dns.example.com"]`, "not the address of a name server"},
	} {
		if _, err := parseWith(c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: %v", c, err)
		}
	}
}
