package traefik

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/lbcore/route"
)

// slip says why m almost certainly fits other requests than its author meant, or returns nil. See [route.Rule.Slips].
func (m match) slip() error {
	const remedy = "give each path a matcher of its own, without a wildcard; PathRegexp can match any character"
	if msg, _, _ := route.PathSlip(m.path); msg != "" {
		return fmt.Errorf("%s; %s", msg, remedy)
	}
	if !m.whole && strings.ContainsAny(m.path, "?#") {
		return fmt.Errorf("%q contains more than a path; Query looks at the query", m.path)
	}
	r := m.conditions()
	if slips := r.Slips(false); len(slips) > 0 {
		return errors.New(slips[0].Msg)
	}
	return nil
}
