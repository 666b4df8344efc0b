package route

import "testing"

func TestForwardingOnlyChallengesBypassesNoRefusal(t *testing.T) {
	secure, err := CompileFor([]Rule{{Regex: `/\.git`, Status: 403}}, "web")
	if err != nil {
		t.Fatal(err)
	}
	for prefix, want := range map[string]bool{"/.well-known/acme-challenge": false, "/static": true} {
		plain, err := CompileFor([]Rule{{Prefixes: []string{prefix}, Pool: "web"}}, "")
		if err != nil || plain.Forwards(secure, 0, "web") != want {
			t.Errorf("a rule for %s: %v; want that it bypasses the refusal: %v", prefix, err, want)
		}
	}
}
