package haproxy

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// This file lists the words that may be left out without asking. Nothing belongs here that decides who gets in, what an app is told,
// which server is up, or who hears of a failure.

// harmlessSections do nothing by themselves: the lines that use them are judged.
var harmlessSections = report.KeywordsOf(`cache crt-store fcgi-app http-errors log-profile mailers peers ring traces`)

// harmlessDirectives are about the process, tuning, the choice among safe ciphers, and the looks of logs and error pages.
var harmlessDirectives = report.KeywordsOf(`
	chroot cpu-* daemon debug description expose-* gid grace group hard-stop-after insecure-* localpeer master-worker
	mworker-max-reloads nbproc nbthread node numa-cpu-mapping pidfile quiet set-dumpable setcap strict-limits thread-group* uid
	ulimit-n unix-bind user zero-warning bind-process close-spread-time load-server-state-from-file server-state-*

	tune.* backlog busy-polling compression fd-hard-limit fullconn hash-balance-factor max-keep-alive-queue max-spread-checks
	maxcomp* maxpipes maxzlibmem noepoll nokqueue nopoll noreuseport nosplice profiling.* spread-checks
	resolvers accepted_payload_size hold parse-resolv-conf resolve_retries

	ssl-default-bind-ciphers* ssl-default-bind-curves ssl-default-server-ciphers* ssl-default-server-curves ssl-dh-param-file
	ssl-engine ssl-mode-async

	capture error-log-format errorfile errorfiles log-format* log-send-hostname log-tag unique-id-format`)

// harmlessPairs are the second words of such lines, by their first.
var harmlessPairs = map[string]report.Keywords{
	"declare":       {"capture"},
	"filter":        {"compression", "trace"},
	"http-check":    {"comment"},
	"http-request":  {"capture", "set-log-level", "set-nice"},
	"http-response": {"capture", "set-log-level", "set-nice"},
	"option":        {"http-ignore-probes", "httpslog", "idle-close-on-response", "independent-streams"},
	"stats":         {"bind-process", "maxconn", "timeout"},
	"stick":         {"store-request", "store-response"}, // the lines that read the table are judged
	"timeout":       {"resolve", "retry", "server-fin", "tarpit"},
}

// harmlessOptions are such options of bind, server and the steps of checks.
var harmlessOptions = report.KeywordsOf(`
	allow-0rtt alpn backlog ciphers ciphersuites comment curves defer-accept ecdhe force-tlsv12 id linger log-proto max-reuse maxqueue
	minconn mss name nice no-ca-names no-ssl-reuse no-sslv3 no-tls-tickets no-tlsv10 no-tlsv11 npn pool-* prefer-client-ciphers process
	shards ssl-max-ver ssl-min-ver ssl-reuse tcp-ut tfo thread tls-ticket-keys transparent`)

func isHarmlessDirective(w []string) bool {
	switch {
	case harmlessDirectives.Has(w[0]):
		return true
	case len(w) < 2:
		return false
	case w[0] == "log": // the journal gets these messages, but another host may raise alarms from them
		return isLocalLog(w[1])
	case w[0] == "ssl-default-server-options":
		return !slices.ContainsFunc(w, report.Keywords{"TLSv1.3", "force-tlsv13", "no-tlsv12"}.Has)
	}
	return harmlessPairs[w[0]].Has(w[1])
}

func isLocalLog(target string) bool {
	host, _, _ := strings.Cut(target, ":")
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.IsLoopback() || report.Keywords{"global", "localhost", "stdout", "stderr", "/*", "unix@*", "fd@*"}.Has(host)
}

// addRoles adds the roles of a section's lines.
func addRoles(roles report.Roles, sec *section, unreached bool) {
	_, state := lastOf(sec.body, "disabled", "enabled")
	whole := unreached || state == "disabled" && sec.kind != "defaults" || harmlessSections.Has(sec.kind)
	roles.Harmless[sec.Key()] = whole
	for _, d := range sec.body {
		roles.Harmless[d.Key()] = whole || isHarmlessDirective(d.words)
		roles.Within[d.Key()] = sec.Key()
	}
}

// dropOption records that an option of a line is left out.
func dropOption(log *report.Log, at report.Position, option string) {
	if !harmlessOptions.Has(option) {
		log.LoseOption(at)
	}
}
