package rollout

import (
	"encoding/json"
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
