package display

import (
	"strings"
	"unicode"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// alarm is how urgently a state needs attention.
type alarm int

const (
	plain alarm = iota
	good
	warn
	broken
)

var alarms = map[string]alarm{
	"active": good, "up": good, "alive": good, "ready": good,
	"init": warn, "draining": warn, "drain": warn, "maint": warn, "suspect": warn, "unknown": warn, "stopped": warn,
	"fault": broken, "down": broken, "failed": broken, "conflict": broken, "refused": broken,
}

// State colours a list of states by the worst one: if one balancer sees a backend down, it is not well.
func State[S ~string](ink color.Ink, states S) string {
	words := string(states)
	worst := plain
	for _, w := range strings.FieldsFunc(words, func(r rune) bool { return !unicode.IsLetter(r) }) {
		worst = max(worst, alarms[w])
	}
	return alarmed(ink, worst, words)
}

func alarmed(ink color.Ink, a alarm, s string) string {
	switch a {
	case good:
		return ink.Green(s)
	case warn:
		return ink.Yellow(s)
	case broken:
		return ink.Red(s)
	}
	return s
}

// counted colours a number of failures. 0 has no colour.
func counted(ink color.Ink, n uint64, s string) string {
	if n == 0 {
		return s
	}
	return ink.Red(s)
}

// safe colours the answer whether a balancer can be rebooted.
func safe(ink color.Ink, r status.Reboot) string {
	switch r.Safe {
	case status.RebootYes:
		return ink.Green(r.Safe)
	case status.RebootNo:
		return ink.Red(r.Safe)
	}
	return ink.Yellow(r.Safe)
}
