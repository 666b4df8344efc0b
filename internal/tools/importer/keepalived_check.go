package importer

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
)

// The checks of real servers that ask a name server, or run a program.

var (
	defaultRetries = map[string]string{"DNS_CHECK": "3", "MISC_CHECK": "0"}
	ownLines       = map[string][]string{"DNS_CHECK": {"name", "type"}, "MISC_CHECK": {"misc_path", "misc_timeout", "misc_dynamic"}}
)

func isHTTPChecker(s *statement) bool { return s.words[0] == "HTTP_GET" || s.words[0] == "SSL_GET" }

func (b *builder) dnsCheck(s *statement, check *block) {
	check.set("check.dns", quote("."), s.position)
	check.set("check.dns_type", quote("SOA"), s.position)
	for _, c := range s.body {
		switch c.words[0] {
		case "name":
			check.set("check.dns", quote(c.arg(1)), c.position)
			b.record(c.position, Taken, "check.dns")
		case "type":
			check.set("check.dns_type", quote(strings.ToUpper(c.arg(1))), c.position)
			b.record(c.position, Taken, "check.dns_type")
		}
	}
}

// firstMiscCheck returns the MISC_CHECK that counts for a real server, and its command. Both may be nil.
func firstMiscCheck(server *statement) (misc *statement, command []string) {
	for _, c := range server.body {
		if c.words[0] != "MISC_CHECK" {
			continue
		}
		if path := c.child("misc_path"); path != nil {
			command = argv(path.words[1:])
		}
		return c, command
	}
	return nil, nil
}

// checkedByPrograms reports whether programs are the only checks of a virtual_server.
func checkedByPrograms(vs *statement) bool {
	other := func(c *statement) bool {
		return checkers[c.words[0]] || otherCheck(c.words[0]) && c.words[0] != "MISC_CHECK"
	}
	return !slices.ContainsFunc(vs.body, func(server *statement) bool {
		misc, command := firstMiscCheck(server)
		return misc != nil && len(command) == 0 || slices.ContainsFunc(server.body, other)
	})
}

// programMayFail is said of a program that may not work as a check. The import fails for it.
const programMayFail = "the server is down unless it works as that user"

// maxMiscTimeout is the longest time that the command of a check may take, in seconds.
const maxMiscTimeout = 30

func (b *builder) miscCheck(s *statement, levels []*statement, check *block) {
	path := s.child("misc_path")
	check.set("check.command", quoteList([]string{"/bin/sh", "-c", miscScript(levels[2])}), path.position)
	_, command := firstMiscCheck(levels[1])
	file, program, err := b.programOf(command)
	doubts := lacks(strings.Join(command, " ") + "\n" + program)
	if err != nil {
		doubts += "; " + file + " cannot be read here"
	}
	b.record(path.position, Changed, withChanges("check.command; it runs "+asHook+phrase.Either(doubts != "", "; "+programMayFail+doubts, ""), program))

	limit := cmp.Or(s.child("misc_timeout"), find(levels, "delay_loop"))
	n, err := strconv.Atoi(limit.arg(1))
	if err != nil || n < 1 || n > maxMiscTimeout {
		n = maxMiscTimeout
	}
	check.set("check.timeout", quote(fmt.Sprint(n, "s")), s.position)
	if c := s.child("misc_timeout"); c != nil {
		b.record(c.position, phrase.Either(c.arg(1) == strconv.Itoa(n), Taken, Changed), fmt.Sprintf("check.timeout = %ds", n))
	}
	if c := s.child("misc_dynamic"); c != nil {
		b.record(c.position, Changed, "exit codes above 1 count as healthy, but change no weight")
	}
}

// miscScript returns a script that runs each server's own program, since a pool has only one command.
func miscScript(vs *statement) string {
	var script strings.Builder
	script.WriteString("case $TANDEM_BACKEND_HOST:$TANDEM_BACKEND_PORT in ")
	for _, server := range vs.body {
		addr, valid := serverAddr(server, vs)
		misc, command := firstMiscCheck(server)
		if !valid || misc == nil {
			continue
		}
		fmt.Fprintf(&script, "%s:%d)", addr.Addr().WithZone(""), addr.Port())
		for _, word := range command {
			script.WriteString(" '" + strings.ReplaceAll(word, "'", `'\''`) + "'")
		}
		if misc.child("misc_dynamic") != nil {
			script.WriteString("; case $? in 1|126|127) exit 1; esac") // with the last two, the program could not be run
		}
		script.WriteString(";; ")
	}
	return script.String() + "*) echo check.command has no program for this backend; exit 1; esac"
}
