package config_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/test/configtest"
)

const (
	wholeHash = "$6$k7Rw2pXe$gNoYBNoktxBcAVjeaIzAG5RHW60GfGWi/KrXZ7476sk8wFlQsk3zl2PPZ7QpndOOrvSo9lBow./NfRKg53lUH0"
	slipSite  = "[pool.web]\n[auth.staff]\nusers = ['ann:" + wholeHash + "', 'doe,j:" + wholeHash + "']\n[[frontend]]\nlisten = ':80'\npool = 'web'\n"
	refusing  = "[[frontend.filter]]\ndeny = ['0.0.0.0/0', '::/0']\n"
)

func TestSlipsAreErrors(t *testing.T) {
	for _, tc := range []struct{ text, cause, advice string }{
		{refusing + `path_prefix = ["/admin "]`, "white space", `write "/admin"; if the character is a part of the path, write it as %20`},
		{refusing + `path_prefix = [" /admin"]`, "does not begin with a slash", `write "/admin"`},
		{refusing + `path_prefix = ["/admin\u00a0"]`, "white space", "%C2%A0"},
		{refusing + `path_prefix = ["/ad\u200bmin"]`, "U+200B", "%E2%80%8B"},
		{refusing + `path_prefix = ["/admin,/private"]`, "not a list", `write ["/admin", "/private"]`},
		{refusing + `path = ["/admin /private"]`, "not a list", `write ["/admin", "/private"]`},
		{refusing + `path_prefix = ["admin, private"]`, "does not begin with a slash", `write ["/admin", "/private"]`},
		{refusing + `not_path_prefix = ["/a|/b"]`, "not_path_prefix", `write ["/a", "/b"]`},
		{refusing + `path_prefix = ["/admin/*"]`, "no wildcard", `the prefix "/admin" fits`},
		{refusing + `path_prefix = ["/*/admin"]`, "no wildcard", "path_regex"},
		{refusing + `path_prefix = ["/users/:id"]`, "not as a pattern", "%3A"},
		{refusing + `path = ["/admin$"]`, "not as a pattern", "%24"},
		{refusing + `path = ["/admin”"]`, "quotation mark", "leave it out"},
		{refusing + `path_prefix = ["https://example.com/admin"]`, "does not begin with a slash", `write "/admin"`},
		{refusing + `path_regex = "^/admin\b"`, "backspace", "single quotes"},
		{refusing + `path_regex = '^/admin '`, "white space", `\x20`},
		{refusing + `path_regex = '^/admin | ^/private'`, "white space", `\x20`},
		{refusing + `path_regex = '^admin'`, "begins with a slash", "put a slash"},
		{refusing + `path_regex = '^/admin,^/private'`, "can never match", "with |"},
		{refusing + `path_regex = '^/admin,/private'`, "not a list", "with |"},
		{refusing + `not_path_prefix = ["/pub", "/"]`, "excepts every path", `not_path = ["/"]`},
		{refusing + `not_path_regex = '^/pub|'`, "excepts every path", "stray |"},
		{refusing + `not_path_regex = '^/(pub$|)'`, "excepts every path", "stray |"},
		{refusing + `host = [".example.com"]`, "does not fit", `["example.com", "*.example.com"]`},
		{refusing + `host_regex = '^Admin\.'`, "lower case", "lower case"},
		{refusing + `host_regex = '^admin\.example\.com:8443$'`, "without their port", "leave the port out"},
		{refusing + `method = ["PUT|DELETE"]`, "no request has the method", "each method by itself"},
		{refusing + `not_header = ["X-Key: "]`, "any value would fit", `write "X-Key"`},
		{refusing + `header = ["X-Debug: *"]`, "no wildcard", `write "X-Debug"`},
		{refusing + `remove_request_headers = ["X-Auth-*"]`, "not as a pattern", "remove_request_headers_regex"},
		{refusing + `user = ["ann, bob"]`, "not a list", `["ann", "bob"]`},
		{refusing + `user = ["ann "]`, "white space", `write "ann"`},
		{refusing + `client_subject = ["CN=eve "]`, "ends with a space", `\20`},
		{refusing + `client_san = ["IP:10.0.0.0/8"]`, "no certificate has", "one address"},
		{"[[frontend.filter]]\nallow = []", "an empty allow lets every client in", "deny = "},
		{"[[frontend.filter]]\ncors_origins = ['*']\ncors_methods = []", "allows every method", "list the values"},
		{"[[frontend.rule]]\npath_prefix = ['/admin']\nsource = []", "an empty source fits every request", "list the values"},
		{"[[frontend.rule]]\nhost = ['a']\npath_prefix = []", "an empty path_prefix fits every request", "list the values"},
		{"raw_paths = true\n[[frontend.rule]]\npath = ['/a,b']", "not a list", "use path_regex"},
		{"allow = []", "an empty allow lets every client in", "deny = "},
		{"allow_files = []", "an empty allow_files lets every client in", "deny = "},
		{"connect_from = []", "an empty connect_from lets every client connect", "deny = "},
		{"allow = ['192.0.2.7/0']", "is a host", `"192.0.2.7/32" for this one host`},
		{"allow = ['10.0.0.0/8, 192.0.2.0/24']", "not a network", `["10.0.0.0/8", "192.0.2.0/24"]`},
		{"[pool.other]\nallow = []", "lets agents of every network join", "list the networks"},
		{"[labels]\nallow = []", "lets agents of every network", "list the networks"},
		{"[stats]\nusers = []", "shows the statistics to everybody", "list the users"},
		{"[auth.cut]\nusers = ['bob:" + wholeHash[:60] + "']", "the hash of bob: it is cut off", "copy the whole hash"},
		{"[auth.two]\nusers = ['bob:" + wholeHash + ",eve:" + wholeHash + "']", "90 characters instead of 86", "one user in each item"},
		{"[stats]\nadmins = ['bob:$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhW']", "it is cut off", "copy the whole hash"},
	} {
		_, err := configtest.Load(slipSite + tc.text + "\n")
		if err == nil || !strings.Contains(err.Error(), tc.cause) || !strings.Contains(err.Error(), tc.advice) {
			t.Errorf("%s\ngives %v\nwant %q and %q", tc.text, err, tc.cause, tc.advice)
		} else if strings.Contains(err.Error(), wholeHash[12:40]) {
			t.Errorf("the error shows a hash: %v", err)
		}
	}
}

func TestLiteralValuesAreNoSlips(t *testing.T) {
	for _, text := range []string{
		refusing + `path_prefix = ["/admin%20", "/a%2Cb", "/a/%2A", "/my files", "/$metadata", "/Items(1)", "/v1/jobs:run", "/café", "/o'neil"]`,
		refusing + `path_regex = '^/admin\x20|^/my files|(?i)^/login\b|\.php$'`,
		refusing + `path_regex = '^/a\,/b|^/[^,/]+/x{1,}/y'`,
		refusing + `not_path_regex = '^/($|[^s])'`,
		refusing + `not_path_regex = '^/'`,
		refusing + "path = []\npath_prefix = ['/admin']\nnot_source = []",
		refusing + `host_regex = '(?i)^Admin\.|^[a-z]+\.example\.com$'`,
		refusing + "header = ['X-Debug']\nmethod = ['M-SEARCH']",
		refusing + "user = ['doe,j', 'CN=ann,O=Example', '*']\n[[frontend.filter]]\nauth = 'staff'",
		"deny = []\ntrusted = []\nallow = ['10.0.0.0/8']\nallow_files = []",
	} {
		if _, err := configtest.Load(slipSite + text + "\n"); err != nil {
			t.Errorf("%s\ngives %v", text, err)
		}
	}
}

func TestAStoredVersionWithASlipStillLoads(t *testing.T) {
	path, text := filepath.Join(t.TempDir(), "tandem.toml"), []byte(slipSite+"allow = []\n"+refusing+"path_prefix = ['/admin/*']\n")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	accepted := func() bool {
		_, errLoad := config.Load(path)
		_, _, errCollect := config.Collect(path, path)
		if (errLoad == nil) != (errCollect == nil) {
			t.Errorf("a start gives %v, but apply %v", errLoad, errCollect)
		}
		return errLoad == nil
	}
	must(os.WriteFile(path, text, 0o600))
	if accepted() {
		t.Error("a file that was never applied is accepted")
	}

	version := &config.Bundle{Text: text}
	data, err := json.Marshal(version)
	must(err)
	must(os.MkdirAll(config.VersionsDir(path), 0o700))
	must(os.WriteFile(filepath.Join(config.VersionsDir(path), version.Sum()), data, 0o600))
	cfg, err := version.Parse(path)
	must(err)
	if !accepted() || cfg.Slips() == nil || len(cfg.Warnings) != 2 {
		t.Errorf("the stored version: accepted is %v, with the slips %v and the warnings %v", accepted(), cfg.Slips(), cfg.Warnings)
	}

	must(os.WriteFile(path, append(text, "method = ['GET']\n"...), 0o600))
	if accepted() {
		t.Error("an edit that keeps the slips is accepted")
	}
}
