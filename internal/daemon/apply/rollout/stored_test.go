package rollout

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestARollbackOfAnEarlierBuildIsRecognised(t *testing.T) {
	for stored, want := range map[string]bool{`{"note": "rollback to 3"}`: true, `{"note": "certbot"}`: false, `{"rollback": true}`: true} {
		var v Version
		if err := json.Unmarshal([]byte(stored), &v); err != nil || v.Rollback != want {
			t.Errorf("%s: %+v, %v", stored, v, err)
		}
	}
}

func TestOnlyChangesWithoutHeadingsAreCut(t *testing.T) {
	want := []string{"~ pool.web.retries", "+ vip.fd00::1"}
	for _, sent := range []string{
		`{"changes": ["~ pool.web.retries: 1 → 2", "+ vip.fd00::1  (needs a restart)"]}`,
		`{"changes": ["in other", "words"], "headings": ["~ pool.web.retries", "+ vip.fd00::1"]}`,
	} {
		var v Version
		if err := json.Unmarshal([]byte(sent), &v); err != nil || !slices.Equal(v.Outline(), want) {
			t.Errorf("the version %s has %q: %v", sent, v.Outline(), err)
		}
	}
}
