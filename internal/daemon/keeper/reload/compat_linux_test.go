package reload

import (
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/supervise"
)

func TestAReloadIsRefusedIfTheProxyWouldIgnoreItsKeys(t *testing.T) {
	const filters, formats = "would ignore filters", "would ignore some keys"
	for entry, refusal := range map[string]string{
		"[[frontend.filter]]\ndeny = [\"10.0.0.0/8\"]\n": filters,
		"[[frontend.rule]]\nnot_host = [\"a\"]\n":        filters,
		"[[frontend.rule]]\nsplit = [\"web=1\"]\n":       filters,
		"[access_log]\nsyslog = [\"udp://127.0.0.1\"]\n": formats,
	} {
		for proxy, m := range map[string]*ipc.Prepared{
			"this release": ipc.ProxyPrepared(1),
			"a list alone": {ID: 1, Features: ipc.ProxyPrepared(1).Features},
			"release 1.0":  {ID: 1, KnowsFilters: true, KnowsFormats: true},
		} {
			c, _ := reloading(t, reloadBase, reloadBase+entry)
			if c.r.Message(supervise.ProxyName, m); !c.r.Busy() {
				t.Errorf("%q is refused for a proxy with the features of %s: %s", entry, proxy, c.outcome().Error)
			}
		}
		c, _ := reloading(t, reloadBase, reloadBase+entry)
		c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1})
		if o := c.outcome(); !strings.Contains(o.Error, refusal) {
			t.Errorf("%q with a proxy that reports nothing: %+v", entry, o)
		}
	}
}

func TestAProxyOfRelease1GetsNoNewerKeysOfFilters(t *testing.T) {
	for key, refusal := range map[string]string{
		`cors_origins = ["*"]`:      "would ignore the keys of CORS",
		`client_timeout = "1h"`:     "would ignore client_timeout in a filter",
		`response_status = ["2xx"]`: "would ignore conditions on the response",
	} {
		c, _ := reloading(t, reloadBase, reloadBase+"[[frontend.filter]]\n"+key+"\n")
		c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1, KnowsFilters: true, KnowsFormats: true})
		if o := c.outcome(); !strings.Contains(o.Error, refusal) {
			t.Errorf("%s: %+v", key, o)
		}
	}
}

func TestAProxyOfRelease1GetsNoNewerKeysOfPools(t *testing.T) {
	for keys, refusal := range map[string]string{
		"backends = [\"10.0.0.1:80 cookie=s1\"]\nsticky.cookie = \"S\"":         "would ignore cookie= of a backend",
		"policy = \"hash\"\nhash_on = \"header:A\"\nhash_fallback = \"random\"": "would ignore hash_fallback",
		`tls.ciphers = ["TLS_RSA_WITH_AES_128_CBC_SHA"]`:                        "would ignore ciphers of a pool",
	} {
		c, _ := reloading(t, reloadBase, reloadBase+"[pool.other]\n"+keys+"\n")
		c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1, KnowsFilters: true, KnowsFormats: true})
		if o := c.outcome(); !strings.Contains(o.Error, refusal) {
			t.Errorf("%s: %+v", keys, o)
		}
	}
}

func TestTheProxyReportsEachFeature(t *testing.T) {
	for _, f := range features {
		if !slices.Contains(ipc.ProxyPrepared(1).Features, f.name) {
			t.Errorf("every reload that uses %s would be refused", f.name)
		}
	}
}

func TestAProxyOfRelease1GetsNoKeysAboutTheClient(t *testing.T) {
	for _, key := range []string{`not_user = ["ann"]`, `format_request_headers = ["X-User: %[user]"]`, "key_rate = \"5/d\"\nkey_rate_by = \"cookie:id\""} {
		c, _ := reloading(t, reloadBase, reloadBase+"[[frontend.filter]]\n"+key+"\n")
		c.r.Message(supervise.ProxyName, &ipc.Prepared{ID: 1, KnowsFilters: true, KnowsFormats: true})
		if o := c.outcome(); !strings.Contains(o.Error, "would ignore") {
			t.Errorf("%s: %+v", key, o)
		}
	}
}
