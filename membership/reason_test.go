package membership

import (
	"strings"
	"testing"
)

func TestAReasonNeverMakesAnAnnouncementTooLarge(t *testing.T) {
	reason := strings.Repeat("é", 100)
	for size := range MaxMeta {
		meta := Meta{Role: RoleAgent, Version: strings.Repeat("v", size), Apps: []App{{Pool: "a", Weight: 1}, {Pool: "b", Weight: 1}}}
		if _, err := (announcement{meta: meta}).encode(); err != nil {
			break
		}
		meta.Apps[1].Reason = reason
		b, err := announcement{meta: meta}.encode()
		if err != nil {
			t.Fatal(size, err)
		}
		got, err := decodeAnnouncement(b)
		if err != nil {
			t.Fatal(size, err)
		}
		if size < 250 && !got.meta.Equal(meta) || !strings.HasPrefix(reason, strings.TrimSuffix(got.meta.Apps[1].Reason, "…")) {
			t.Fatalf("beside %d bytes: %+v", size, got.meta.Apps)
		}
	}
}
