package keepalived

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// The checks of real servers that ask a name server, or run a program.

var (
	defaultRetries = map[string]string{"DNS_CHECK": "3", "MISC_CHECK": "0"}
	ownLines       = map[string][]string{"DNS_CHECK": {"name", "type"}, "MISC_CHECK": {"misc_path", "misc_timeout", "misc_dynamic"}}
)

func isHTTPChecker(s *statement) bool { return s.words[0] == "HTTP_GET" || s.words[0] == "SSL_GET" }

func (b *builder) dnsCheck(s *statement, check *draft.Block) {
	check.Set("check.dns", draft.Quote("."), s.Position)
	check.Set("check.dns_type", draft.Quote("SOA"), s.Position)
	for _, c := range s.body {
		switch c.words[0] {
		case "name":
			check.Set("check.dns", draft.Quote(c.arg(1)), c.Position)
			b.Record(c.Position, report.Taken, "check.dns")
		case "type":
			check.Set("check.dns_type", draft.Quote(strings.ToUpper(c.arg(1))), c.Position)
			b.Record(c.Position, report.Taken, "check.dns_type")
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
	vs.byPrograms = vs.byPrograms || !slices.ContainsFunc(vs.body, func(server *statement) bool {
		misc, command := firstMiscCheck(server)
		return misc != nil && len(command) == 0 || slices.ContainsFunc(server.body, other)
	})
	return vs.byPrograms
}

// maxMiscTimeout is the longest time that the command of a check may take, in seconds.
const maxMiscTimeout = 30

func (b *builder) miscCheck(s *statement, levels []*statement, check *draft.Block) {
	path := s.child("misc_path")
	check.Set("check.command", draft.QuoteList([]string{"/bin/sh", "-c", miscScript(levels[2])}), path.Position)
	_, command := firstMiscCheck(levels[1])
	file, program, err := b.programOf(command)
	doubts := lacks(strings.Join(command, " ") + "\n" + program)
	if err != nil {
		doubts += "; " + file + " cannot be read here"
	}
	note := "check.command; it runs " + asHook
	if doubts != "" {
		b.MarkUnserved(path.Position)
		note += "; the server is down unless it works as that user" + doubts
	}
	b.Record(path.Position, report.Changed, b.withChanges(path.Position, note, program))

	limit := cmp.Or(s.child("misc_timeout"), find(levels, "delay_loop"))
	n, err := strconv.Atoi(limit.arg(1))
	if err != nil || n < 1 || n > maxMiscTimeout {
		n = maxMiscTimeout
	}
	check.Set("check.timeout", draft.Quote(fmt.Sprint(n, "s")), s.Position)
	if c := s.child("misc_timeout"); c != nil {
		b.Record(c.Position, phrase.Either(c.arg(1) == strconv.Itoa(n), report.Taken, report.Changed), fmt.Sprintf("check.timeout = %ds", n))
	}
	if c := s.child("misc_dynamic"); c != nil {
		b.Record(c.Position, report.Changed, "exit codes above 1 count as healthy, but change no weight")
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
