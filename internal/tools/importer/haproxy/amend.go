package haproxy

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Some lines become keys only when the frontends and pools stand: logs, ciphers, filters and the like. They are imported
// in three steps, and their results replace those that the lines got on the way.

// amendments is what these steps remember.
type amendments struct {
	results map[report.Position]lineResult
	headers map[*draft.Block]*headerPlan // by frontend
	logs    accessLog
	admins  map[string]bool // of the statistics, with their passwords
}

// prepareAmendments runs before any section is imported.
func (b *builder) prepareAmendments() {
	b.late = amendments{results: map[report.Position]lineResult{}, headers: map[*draft.Block]*headerPlan{}, admins: map[string]bool{}}
	for _, p := range b.proxies {
		b.findClientHeader(p)
		b.called = b.called || slices.ContainsFunc(p.body, func(d directive) bool { return optionOf(d.words, "stats") == "admin" })
	}
	b.findLogs()
}

// amendFrontend runs when the frontend for one bind is complete.
func (b *builder) amendFrontend(f *draft.Block, bind directive, read reader) {
	b.logRequests(f, read.front)
	b.ciphers(f, bind)
	if read.front.tcp {
		return
	}
	b.trustClientHeader(f, read.front)
	denials := read.front.limits.newFilters()
	headers := b.headerPlan(f, read).filters
	b.emitFilters(f, read.front, slices.Concat(denials, b.monitorFilters(read), b.rateFilters(read, len(denials)+len(headers)), headers))
}

// finishAmendments runs when all sections are imported.
func (b *builder) finishAmendments() {
	b.writeLogs()
	b.otherCiphers()
	pages := b.frontendPages()
	for _, p := range b.proxies {
		b.statsAdmins(p)
		b.noteBypassedLines(p)
		if p.pool != nil {
			b.poolPages(p, pages)
			b.poolCiphers(p)
			b.nameservers(p)
			b.externalPath(p)
			b.expectedBackends(p)
		}
	}
	for at, v := range b.late.results {
		b.Record(at, v.became, v.note)
	}
	b.explainScripts()
}

// amend sets the final result for a line. If there are several, the worst one counts.
func (b *builder) amend(at report.Position, became report.Verdict, note string) {
	if was := b.late.results[at].became; was != report.Left && (was != report.Changed || became == report.Left) {
		b.late.results[at] = lineResult{became, note}
	}
}

// linesOf returns the lines of all sections of a kind that begin with a word.
func (b *builder) linesOf(kind, word string) (all []directive) {
	for _, sec := range b.all {
		for _, d := range sec.body {
			if sec.kind == kind && d.words[0] == word && d.wrong == "" {
				all = append(all, d)
			}
		}
	}
	return all
}

// scripting are the parts of HAProxy that make a program of a configuration, with expressions that find them in a line.
var scripting = []struct {
	name  string
	finds func(string) bool
}{
	{"Lua", func(s string) bool { return luaCall().MatchString(s) }},
	{"variables", func(s string) bool { return variableUse().MatchString(s) }},
	{"converters", func(s string) bool { return converterUse().MatchString(s) }},
}

var (
	luaCall      = lazyregexp.New(`(^|[ \[,])lua[.-]`)
	variableUse  = lazyregexp.New(`(^|[ \[,])(set-|unset-)?var(-fmt)?[ (]`)
	converterUse = lazyregexp.New(`(%\[|\{ |^acl \S+ |^http-\S+ set-(src|var\S*) )[a-z0-9_.]+(\([^()]*\))?,[a-z]`)
)

// explainScripts says of each line that was left out whether it needs Lua, variables or converters.
func (b *builder) explainScripts() {
	type place struct {
		file string
		line int
	}
	final := map[place]report.Item{}
	for _, i := range b.Items {
		final[place{i.File, i.Line}] = i
	}
	for _, sec := range b.all {
		for _, d := range sec.body {
			i := final[place{d.File, d.Line}]
			if i.Became != report.Left {
				continue
			}
			note, text := i.Note, strings.Join(d.words, " ")
			for _, s := range scripting {
				if s.finds(text) && !strings.Contains(note, "no "+s.name) {
					note += "; Tandem has no " + s.name
				}
			}
			if note != i.Note {
				b.LeaveOut(d.Position, i.Loss, note)
			}
		}
	}
}
