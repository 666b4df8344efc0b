package importer

import (
	"slices"
	"strings"
)

// Notes for a bind line that has lost some of its addresses.
const (
	notListening = "nothing listens at "
	onlyIPv6     = "it is for IPv6 alone"
)

// Notes for other lines that are taken over with a loss.
const (
	acceptedAndDenied = "some clients are in both lists: take them out of the refused ones"
	checkMayFail      = "the server is down if its check needs "
)

// Reasons for leaving out a server without a loss for clients.
const (
	disabledServer = "the server is removed, since none can start disabled, so 'enable server' will not find it: add it to backends when it is needed"
	repeatedServer = "an earlier server has this address: raise its weight instead"
)

// servingLines decide where clients connect, and who responds to them.
var servingLines = []string{
	"bind", "server", "server-template", "dispatch", "default_backend", "use_backend", "use-server", "use-fcgi-app", "redirect", "reqrep", "reqirep",
}

// servingActions of http-request respond, or change what the server is asked for.
var servingActions = []string{
	"redirect", "return", "use-service", "set-dst", "set-dst-port", "set-method", "set-path", "set-pathq", "set-query", "set-uri",
	"replace-path", "replace-pathq", "replace-uri",
}

// markUnserved marks the lines without which some clients no longer get what HAProxy gave them.
func (b *builder) markUnserved(report []Item) []Item {
	serving := map[lineKey]bool{}
	for _, sec := range b.all {
		_, state := lastOf(sec.body, "disabled", "enabled")
		inUse := sec.kind == "frontend" || sec.kind == "listen" || sec.kind == "backend" && (b.anywhere || b.reached[sec.name])
		if !inUse || state == "disabled" {
			continue
		}
		serving[lineKey{sec.file, sec.line}] = true
		for _, d := range sec.body {
			serving[lineKey{d.file, d.line}] = serves(d.words)
		}
	}
	for _, p := range b.proxies {
		for _, d := range p.body[:p.own] {
			if serving[lineKey{p.from.file, p.from.line}] && serves(d.words) {
				serving[lineKey{d.file, d.line}] = true
			}
		}
	}
	for n, i := range report {
		lost := i.Became == Left && i.loss != noLoss
		says := func(note string) bool { return strings.Contains(i.Note, note) }
		lost = lost || says(notListening) || says(onlyIPv6) || says(checkMayFail)
		report[n].Unserved = lost && serving[lineKey{i.File, i.Line}] || says(acceptedAndDenied) || says(stopsKeepalived) || says(programMayFail)
	}
	return report
}

func serves(w []string) bool {
	return slices.Contains(servingLines, w[0]) || len(w) > 1 && w[0] == "http-request" && slices.Contains(servingActions, w[1])
}
