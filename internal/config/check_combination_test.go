package config

import (
	"strings"
	"testing"
)

func TestSurprisingCombinationsAreWarnings(t *testing.T) {
	const (
		signIn = `; FILTER; not_path_prefix = ["/oauth2"]; forward_auth = "in"; RULE; path_prefix = ["/oauth2"]; pool = "in"`
		split  = `RULE; split = ["a=9", "b=1"]`
		pools  = `; [pool.in]; [pool.a]; sticky = { cookie = "lb" }; [pool.b]; sticky = { cookie = "lb" }; [pool.c]; sticky = { cookie = "c" }`
	)
	kinds := []string{"never applies", "do not reach the sign-in service", "overwrites", "also applies where the split"}
	for text, want := range map[string]string{
		`RULE; path_prefix = ["/a"]; RULE; path = ["/a/b"]`:                                kinds[0],
		`RULE; path = ["/a/b"]; RULE; path_prefix = ["/a"]`:                                "",
		`RULE; host = ["*.x.com"]; RULE; host = ["a.x.com"]; method = ["GET"]`:             kinds[0],
		`RULE; not_path_prefix = ["/a"]; RULE; not_path_prefix = ["/a"]; host = ["x.com"]`: kinds[0],
		`RULE; not_path_prefix = ["/a"]; RULE; host = ["x.com"]`:                           "",
		`RULE; not_header = ["A"]; RULE; host = ["x.com"]`:                                 "",
		`RULE; host = ["x.com"]; RULE; path_prefix = ["/static"]; pool = "c"`:              "",

		`RULE; host = ["x.com"]` + signIn:                                kinds[1],
		`RULE; host = ["x.com"]` + signIn + `; not_host = ["x.com"]`:     "",
		`RULE; host = ["x.com"]; not_path_prefix = ["/oauth2"]` + signIn: "",
		`RULE; host = ["x.com"]; redirect = "/"` + signIn:                "",

		`RULE; path_prefix = ["/api"]; pool = "b"; RULE; pool = "a"`:                              kinds[2],
		`RULE; path_prefix = ["/api"]; pool = "c"; RULE; pool = "a"`:                              "",
		`RULE; host = ["b.com"]; path = ["/"]; pool = "b"; RULE; host = ["a.com"]; pool = "a"`:    "",
		`RULE; header = ["X-Canary"]; pool = "b"; RULE; pool = "a"`:                               "",
		`RULE; path_prefix = ["/try"]; pool = "b"; ` + split:                                      "",
		split + `; FILTER; pools = ["b"]; auth = "staff"`:                                         kinds[3],
		split + `; FILTER; pools = ["a", "b"]; auth = "staff"`:                                    "",
		split + `; FILTER; pools = ["b"]; set_request_headers = ["A: b"]; FILTER; auth = "staff"`: "",
	} {
		cfg, err := parseEntries(text + pools)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		got := ""
		for _, w := range cfg.Warnings {
			for _, kind := range kinds {
				if strings.Contains(w.Msg, kind) {
					got += kind
				}
			}
		}
		if got != want {
			t.Errorf("%s: warns of %q, want %q", text, got, want)
		}
	}
}
