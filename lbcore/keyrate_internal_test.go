package lbcore

import (
	"net/url"
	"testing"
)

func FuzzACookieIsDecodedAsByAnApp(f *testing.F) {
	for _, s := range []string{"", "a%61", "%", "%6", "%zz%4A", "%2561"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, value string) {
		got := string(appendUnescaped(nil, []byte(value)))
		if want, err := url.PathUnescape(value); err == nil && got != want || len(got) > len(value) {
			t.Errorf("%q becomes %q, want %q", value, got, want)
		}
	})
}
