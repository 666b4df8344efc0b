package rollout

import (
	"encoding/json"
	"strings"
)

// UnmarshalJSON also reads a version that an earlier build has stored or passed on, in which only the note marks a
// rollback.
func (v *Version) UnmarshalJSON(b []byte) error {
	type plain Version
	err := json.Unmarshal(b, (*plain)(v))
	v.Rollback = v.Rollback || strings.HasPrefix(v.Note, "rollback to ")
	return err
}

// Outline returns the headings, also of a version from an earlier build. That one is stored as it came, without them.
func (v Version) Outline() []string {
	if v.Headings == nil {
		return headingsOf(v.Changes)
	}
	return v.Headings
}

// headingsOf cuts the values and remarks off the changes of an earlier build.
func headingsOf(changes []string) (headings []string) {
	for _, line := range changes {
		line, _, _ = strings.Cut(line, ": ")
		line, _, _ = strings.Cut(line, "  (")
		headings = append(headings, line)
	}
	return headings
}
