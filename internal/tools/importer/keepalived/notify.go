package keepalived

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Notify programs become hooks.

// notifyEvents maps the notify programs of an instance or a sync group to events.
var notifyEvents = map[string]string{"notify_master": "active", "notify_backup": "backup", "notify_fault": "fault", "notify_stop": "stop"}

// runsHAProxy matches a line that starts or stops HAProxy, as in most notify programs.
var runsHAProxy = lazyregexp.New(`(?m)^[^#\n]*(?:\b(?:re)?(?:start|load)\b|\bstop\b)[^\n]*\bhaproxy\b|^[^#\n]*\bhaproxy\b[^\n]*(?:\b(?:re)?(?:start|load)\b|\bstop\b)`)

// onlyRunsHAProxy matches a command that does nothing else. A script may do more.
var onlyRunsHAProxy = lazyregexp.New(`^(?:/bin/sh -c )?[\w/]*\b(?:systemctl [\w-]+ haproxy(?:\.service)?|(?:service |init\.d/)haproxy [\w-]+)$`)

// notify imports notify programs as hooks. kind and name are the arguments that keepalived would pass to the program.
func (k *keepalivedImport) notify(s *statement, kind, name, group, priority string, in scope) {
	command := argv(s.words[1:min(2, len(s.words))])
	word := s.words[0]
	if len(command) == 0 {
		k.Record(s.Position, report.Left, "it names no program")
		return
	}
	file, program, _ := k.programOf(command)
	if k.replaced && runsHAProxy().MatchString(strings.Join(command, " ")+"\n"+program) {
		became := phrase.Either(onlyRunsHAProxy().MatchString(strings.Join(command, " ")), report.Needless, report.Left)
		k.Record(s.Position, became, strings.TrimSpace(file+" starts or stops HAProxy, which Tandem replaces: write a [[hook]] for what else it does"))
		return
	}
	user, ran := k.userOf(cmp.Or(file, command[0]), s.words[2:]) // the arguments are in the same quotes as the command
	text := strings.Join(command, " ") + "\n" + program
	mails := sendsMail().MatchString(text)
	outside := mails && user != config.DefaultUser && k.underSystemd()
	states := map[string]string{"active": "MASTER", "backup": "BACKUP", "fault": "FAULT", "stop": "STOP"}
	events, prefix := []string{notifyEvents[word]}, ""
	if word == "notify" {
		events, prefix = []string{"active", "backup", "fault", "stop"}, "notify-" // it may be used in addition to the others
	}
	for _, event := range events {
		args := command
		if word == "notify" {
			hookArgs := []string{kind, name, states[event], priority}
			if args = append(slices.Clone(command), hookArgs...); len(command) == 3 && command[0] == "/bin/sh" && command[1] == "-c" {
				args = []string{"/bin/sh", "-c", command[2] + ` "$@"`, "sh"}
				args = append(args, hookArgs...)
			}
		}
		if outside {
			args = outsideUnit(args, user)
		}
		on := []string{event}
		if event == "backup" { // the peer is the master from the start of a drain, and the program must run only once
			on = []string{"draining", "backup"}
			args = append([]string{"/bin/sh", "-c", `test "$TANDEM_FROM" = draining || exec "$@"`, "sh"}, args...)
		}
		if len(k.groups) > 1 || len(in.groups) > 1 { // a hook gets the events of every group
			args = append([]string{"/bin/sh", "-c", `test "$TANDEM_GROUP" != "$0" || exec "$@"`, group}, args...)
		}
		h := k.Add("[[hook]]", s.Position)
		h.Set("name", draft.Quote(draft.Label(name+"-"+prefix+event)), s.Position)
		h.SetRequired("events", draft.QuoteList(on), s.Position)
		h.SetRequired("command", draft.QuoteList(args), s.Position)
		h.Set("user", draft.Quote(phrase.Either(outside, "root", user)), s.Position)
		h.Set("timeout", draft.Quote("1h"), s.Position) // keepalived sets no limit
		h.Set("concurrency", "4", s.Position)           // nor does it wait for an earlier run
	}
	if outside {
		ran = strings.Replace(ran, "without capabilities", "by systemd-run and with all rights of that user, since Tandem's unit lets no program send mail", 1)
	} else {
		ran += "; under systemd it writes only where the unit allows it (ReadWritePaths=), and " +
			phrase.Either(mails, "its mail hangs or is lost", "can use neither sudo nor sendmail") + ", unless root runs it by systemd-run --wait"
	}
	note := fmt.Sprintf("hook on %s: it runs %s; it may take an hour", strings.Join(events, ", "), ran)
	k.Record(s.Position, report.Changed, k.withChanges(s.Position, note+hookDifferences(events, in), text))
}

// hookDifferences says when hooks for these events run otherwise than keepalived's programs.
func hookDifferences(events []string, in scope) (note string) {
	if slices.Contains(events, "backup") {
		note += "; it also runs when an active balancer stops"
	}
	if slices.Contains(events, "fault") {
		note += "; it is also a fault if no other host answers on the segment"
	}
	if slices.Contains(events, "stop") {
		note += "; at a stop it is killed if it takes more than a second"
	}
	if in.strict && (slices.Contains(events, "backup") || slices.Contains(events, "fault")) {
		note += "; while a track fails the state is backup, where keepalived's is FAULT"
	}
	return note
}

// sendsMail matches a line that gives a mail to the host's own mail server.
var sendsMail = lazyregexp.New(`(?m)^(?:[^#\n]*[\s/|;&("'=])?(?:mailx?|sendmail|mutt|s-nail)(?:[\s"')]|$)`)

// underSystemd reports whether this machine would run Tandem's unit.
func (b *builder) underSystemd() bool {
	first, err := b.ReadFile("/proc/1/comm")
	return err == nil && strings.TrimSpace(string(first)) == "systemd"
}

// outsideUnit makes systemd run a command, so that the limits of Tandem's unit do not apply. It also starts while the host
// shuts down, and what it leaves behind may go on, such as the delivery of a mail.
func outsideUnit(command []string, user string) []string {
	all := []string{
		"/usr/bin/systemd-run", "--quiet", "--wait", "--collect", "--uid=" + user,
		"-p", "DefaultDependencies=no", "-p", "KillMode=process", "-p", "RuntimeMaxSec=1h",
	}
	for _, word := range command {
		all = append(all, strings.ReplaceAll(word, "$", "$$")) // systemd would expand variables
	}
	return all
}
