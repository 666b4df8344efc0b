package rollout

import (
	"encoding/json"
	"strings"
)

// UnmarshalJSON also reads a version that an earlier build has stored or passed on, in which only the note marks a rollback.
func (v *Version) UnmarshalJSON(b []byte) error {
	type plain Version
	err := json.Unmarshal(b, (*plain)(v))
	v.Rollback = v.Rollback || strings.HasPrefix(v.Note, "rollback to ")
	return err
}
