package apply

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
)

func outlineWith(t *testing.T, keys string, edit ...string) *outline {
	t.Helper()
	b := version("any")
	b.Text = []byte(strings.NewReplacer(edit...).Replace(string(b.Text) + "[[vip]]\naddress = '192.168.42.42'\n"))
	b.Files["balancer.key"] = config.File{Data: []byte(keys)}
	data, _ := json.Marshal(b)
	o, err := outlineOf(data, "tandem.toml", config.Overrides{Name: "lb1"})
	if err != nil {
		t.Fatal(err)
	}
	return o
}

const otherKey = "YmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmI=\n"

func TestChangesThatWouldSeparateTheBalancersAreRefused(t *testing.T) {
	was := outlineWith(t, balancerKey)
	for reason, next := range map[string]*outline{
		"advert_port":    outlineWith(t, balancerKey, "[cluster]", "[cluster]\nadvert_port = 7000"),
		"control socket": outlineWith(t, balancerKey, "[cluster]", "[control]\nsocket = '/run/other.sock'\n[cluster]"),
		"another group":  outlineWith(t, balancerKey, "[[vip]]", "[[vip]]\ngroup = 'b'"),
		"three times":    outlineWith(t, otherKey+balancerKey),
	} {
		if err := was.compatible(next); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%v, want %q", err, reason)
		}
	}
	for _, keys := range []string{balancerKey + otherKey, otherKey + balancerKey, otherKey} {
		next := outlineWith(t, keys)
		if err := was.compatible(next); err != nil {
			t.Errorf("a step of replacing the key: %v", err)
		}
		was = next
	}
}

func TestAChangedCheckGetsTheTimeToFail(t *testing.T) {
	was := outlineWith(t, balancerKey)
	if r := was.compare(outlineWith(t, balancerKey, "[pool.web]", "[pool.web]\ncheck = { http = '/typo' }")); r.Settle != 11500*time.Millisecond || r.Restart {
		t.Errorf("%+v", r)
	}
	if r := was.compare(outlineWith(t, balancerKey, "[pool.web]", "[pool.web]\ntls = {}")); r.Settle != 11500*time.Millisecond || len(r.Changes) != 1 {
		t.Errorf("an empty table: %+v", r)
	}
	if r := was.compare(outlineWith(t, balancerKey, "[pool.web]", "[pool.web]\nretries = 1")); r.Settle != 0 || len(r.Changes) != 1 {
		t.Errorf("%+v", r)
	}
}

func TestTheHeadingOfAChangeHasNoValue(t *testing.T) {
	with := func(line string) *outline { return outlineWith(t, balancerKey, "[pool.web]", "[pool.web]\n"+line) }
	if r := with("retries = 1").compare(with("retries = 5")); len(r.Headings) != 1 || r.Headings[0] != "~ pool.web.retries" {
		t.Errorf("%q has the headings %q", r.Changes, r.Headings)
	}
}
