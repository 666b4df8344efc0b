package haproxy

import (
	"slices"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Reasons for leaving out a server without a loss for clients.
const (
	disabledServer = "the server is removed, since none can start disabled, so 'enable server' will not find it: add it to backends when it is needed"
	repeatedServer = "an earlier server has this address: raise its weight instead"
)

// servingWords begin the lines that decide where clients connect, and who responds to them.
var servingWords = []string{
	"bind", "server", "server-template", "dispatch", "default_backend", "use_backend", "use-server", "use-fcgi-app", "redirect", "reqrep", "reqirep",
}

// servingActions of http-request respond, or change what the server is asked for.
var servingActions = []string{
	"redirect", "return", "use-service", "set-dst", "set-dst-port", "set-method", "set-path", "set-pathq", "set-query", "set-uri",
	"replace-path", "replace-pathq", "replace-uri",
}

// servingLines returns the lines that decide where clients connect and who responds to them, in the sections that are in use.
func (b *builder) servingLines() map[report.LineKey]bool {
	serving := map[report.LineKey]bool{}
	for _, sec := range b.all {
		_, state := lastOf(sec.body, "disabled", "enabled")
		inUse := sec.kind == "frontend" || sec.kind == "listen" || sec.kind == "backend" && (b.anywhere || b.reached[sec.name])
		if !inUse || state == "disabled" {
			continue
		}
		serving[report.LineKey{File: sec.File, Line: sec.Line}] = true
		for _, d := range sec.body {
			serving[report.LineKey{File: d.File, Line: d.Line}] = serves(d.words)
		}
	}
	for _, p := range b.proxies {
		for _, d := range p.body[:p.own] {
			if serving[report.LineKey{File: p.from.File, Line: p.from.Line}] && serves(d.words) {
				serving[report.LineKey{File: d.File, Line: d.Line}] = true
			}
		}
	}
	return serving
}

func serves(w []string) bool {
	return slices.Contains(servingWords, w[0]) || len(w) > 1 && w[0] == "http-request" && slices.Contains(servingActions, w[1])
}
