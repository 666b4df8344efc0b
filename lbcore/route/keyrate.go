package route

import (
	"fmt"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
)

// The kinds of key in Filter.KeyRateBy.
const (
	KeyHeader = "header"
	KeyCookie = "cookie"
	KeyUser   = "user"
)

// Bounds of Filter.KeyRate, where they differ from those of any Rate.
const (
	MaxKeyPer  = 24 * time.Hour
	maxKeyFill = 366 * 24 * time.Hour // the longest that refilling a whole burst may take
)

// RateKey splits KeyRateBy into its kind, and the name of the header or cookie.
func (f *Filter) RateKey() (kind, name string) {
	kind, name, _ = strings.Cut(f.KeyRateBy, ":")
	return kind, name
}

func (c *checker) keyRate(f *Filter) {
	const forms = `write key_rate_by = "header:X-API-Key", "cookie:session" or "user"`
	r := f.KeyRate
	switch kind, name := f.RateKey(); {
	case r == nil && f.KeyRateBy == "":
	case r == nil:
		c.add("key_rate_by", 0, `add key_rate = "1000/h"`, "there is no rate for these keys")
	case f.KeyRateBy == "":
		c.add("key_rate", 0, forms, "the filter does not say what the key is")
	case f.KeyRateBy != KeyUser && (kind != KeyHeader && kind != KeyCookie || !httpguts.ValidHeaderFieldName(name)):
		// The message does not quote the value, which may contain a secret API key.
		c.add("key_rate_by", 0, forms, "this is neither a header, a cookie nor the user")
	case r.problem(MaxKeyPer) != "":
		c.add("key_rate", 0, `for example "1000/h" or "10000/d burst 500"`, "%s", r.problem(MaxKeyPer))
	case float64(r.Per)/float64(r.Count)*float64(r.Burst) > float64(maxKeyFill):
		c.add("key_rate", 0, "lower the burst", "a burst of %d would take more than a year to come back", r.Burst)
	}
}

// keyRateEffect describes KeyRate, which may be nil.
func (f *Filter) keyRateEffect() string {
	if f.KeyRate == nil {
		return ""
	}
	each, name := f.RateKey()
	if name != "" {
		each = "value of " + each + " " + name
	}
	return fmt.Sprintf("limits each %s to %d in %v", each, f.KeyRate.Count, f.KeyRate.Per)
}
