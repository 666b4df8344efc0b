package rollout

import (
	"fmt"
	"slices"
)

// shownChecks limits the failed checks that a command names.
const shownChecks = 5

// FailedCheck says why a backend is down.
type FailedCheck struct {
	Pool    string `json:"pool"`
	Backend string `json:"backend"`
	Why     string `json:"why"`
}

func (c FailedCheck) String() string {
	if c.Why == "" { // its last check has passed
		return fmt.Sprintf("%s of pool %s is still down after failed checks", c.Backend, c.Pool)
	}
	return fmt.Sprintf("%s of pool %s fails its check: %s", c.Backend, c.Pool, c.Why)
}

func (c FailedCheck) sameBackend(o FailedCheck) bool {
	return c.Pool == o.Pool && c.Backend == o.Backend
}

func (h Health) isEmpty(pool string) bool { return slices.Contains(h.Faults, EmptyPool(pool)) }

// failingSince returns the first checks that an operator must hear of: those that have begun to fail, and then the
// others that leave a pool empty.
func (h Health) failingSince(before Health) []FailedCheck {
	var begun, lasting []FailedCheck
	for _, c := range h.Failing {
		switch {
		case !slices.ContainsFunc(before.Failing, c.sameBackend):
			begun = append(begun, c)
		case h.isEmpty(c.Pool):
			lasting = append(lasting, c)
		}
	}
	all := append(begun, lasting...)
	return all[:min(len(all), shownChecks)]
}

// noteFailing names the checks that fail on a balancer that keeps the new version. It names each backend only once.
func (t *attempt) noteFailing(node string, h Health) {
	for _, c := range h.failingSince(t.before[node].Health) {
		if slices.ContainsFunc(t.noted, c.sameBackend) {
			continue
		}
		t.noted = append(t.noted, c)
		note := node + ": " + c.String()
		if h.isEmpty(c.Pool) {
			note += "; the pool has no backend that is up"
		}
		t.Note(note)
	}
}
