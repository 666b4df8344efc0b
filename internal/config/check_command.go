package config

import (
	"fmt"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// maxCommandTimeout leaves a check time to wait for its turn.
const maxCommandTimeout = 30 * time.Second

// checkCommand checks a [pool.NAME.check] that runs a program.
func (c *checker) checkCommand(raw *rawPoolCheck, ch *settings.Check) {
	ch.Command = c.argv(raw.Command, "command")
	if ch.Kind != check.TCP || raw.TCP.V || len(raw.Steps) > 0 || raw.Port.V != 0 {
		c.add(raw.Command.At, "a check that runs a command makes no connection of its own", "leave out its other kind, steps and port")
	}
	c.noEffect("has no effect in a check that runs a command", "leave it out", raw.Send, raw.Expect, raw.ExpectRegex, raw.TLS, raw.ServerName, raw.CAFile, raw.Verify, raw.VerifyName)
	if ch.Timeout > maxCommandTimeout {
		c.add(raw.leafOf(&raw.Timeout).At, fmt.Sprintf("a check's command may run for at most %v", maxCommandTimeout), "")
	}
}

// checkCommands returns the checks that run a program, by pool; nil if there are none.
func checkCommands(pools []Pool) (all map[string]settings.CheckCommand) {
	for _, p := range pools {
		if len(p.Check.Command) == 0 {
			continue
		}
		if all == nil {
			all = map[string]settings.CheckCommand{}
		}
		all[p.Name] = settings.CheckCommand{Argv: p.Check.Command, User: DefaultUser, Timeout: p.Check.Timeout}
	}
	return all
}
