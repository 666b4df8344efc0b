package config

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

func TestAnInventoryShowsThatSecretsDifferOnlyToHoldersOfTheBalancerKey(t *testing.T) {
	digest := func(cluster, secret, page string) string {
		text := "[cluster]\n" + cluster + "\n[[frontend]]\nlisten = \":80\"\npool = \"web\"\nerror_pages = [\"503=503.html\"]\n" +
			"response_headers = [\"X-Token: " + secret + "\"]\n[pool.web]\n"
		c, err := Parse("tandem.toml", []byte(text), func(name string) ([]byte, error) {
			if name == "key" {
				return []byte(base64.StdEncoding.EncodeToString([]byte(strings.Repeat("k", 32)))), nil
			}
			return []byte(page), nil
		})
		if err != nil {
			t.Fatal(err)
		}
		v := c.Inventory()
		if entries, err := v.Entries(); err != nil || len(entries) == 0 || strings.Contains(fmt.Sprint(entries), secret) {
			t.Errorf("want entries without %q: %v, %v", secret, entries, err)
		}
		return v.Digest
	}
	const keyed = `balancer_key_file = "key"`
	first := digest(keyed, "sesame", "sorry")
	switch {
	case first != digest(keyed+" # a comment", "sesame", "sorry"):
		t.Error("a comment changes the digest")
	case first == digest(keyed, "simsim", "sorry"):
		t.Error("another secret does not change the digest")
	case digest("", "sesame", "sorry") != digest("", "simsim", "sorry"):
		t.Error("without a key, the digest lets its reader try guesses of a secret")
	case digest("", "sesame", "sorry") == digest("", "sesame", "later"):
		t.Error("the contents of a named file do not change the digest")
	}
}
