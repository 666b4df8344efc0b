package haproxy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
)

// checkLink is how HAProxy connects for the check of a server.
//
// A check connects as clients' requests do, unless the server has port or addr: then it needs check-ssl and check-send-proxy.
// A step "connect" without the word default replaces all that with its own options. Whom to trust is always the server's matter.
type checkLink struct {
	tls, proxyHeader bool
	explicit         bool   // a step has replaced the server's options
	port             string // "": that of the server
	sni              string // of the step
}

// checkLink returns the link of a server with these options.
func (p *proxy) checkLink(options []string) checkLink {
	step := p.connectStep
	l := checkLink{
		tls:         slices.Contains(step, "ssl"),
		proxyHeader: slices.Contains(step, "send-proxy"),
		explicit:    step != nil && !slices.Contains(step, "default"),
		port:        cmp.Or(optionOf(step, "port"), optionOf(options, "port")),
		sni:         optionOf(step, "sni"),
	}
	if l.explicit {
		return l
	}
	inherits := !slices.Contains(options, "port") && !slices.Contains(options, "addr")
	inheritsTLS := inherits && isOn(options, "ssl") && !slices.Contains(options, "no-check-ssl")
	sendsHeader := func(o string) bool { return strings.HasPrefix(o, "send-proxy") && isOn(options, o) }
	inheritsHeader := inherits && slices.ContainsFunc(options, sendsHeader)
	l.tls = l.tls || inheritsTLS || isOn(options, "check-ssl")
	l.proxyHeader = l.proxyHeader || inheritsHeader || slices.Contains(options, "check-send-proxy")
	return l
}

// findConnectStep returns the words of the line that opens the connection of the check, or nil.
func (p *proxy) findConnectStep() []string {
	kind := map[string]string{"httpchk": "http-check", "tcp-check": "tcp-check"}[p.check]
	for _, d := range p.body {
		if d.words[0] != kind || optionOf(d.words, kind) != "connect" {
			continue
		}
		if other, _ := p.otherCheck(d); other == "" {
			return d.words
		}
	}
	return nil
}

// checkTLS takes over whether the check speaks TLS, and which certificates it accepts.
func (s *server) checkTLS(l checkLink) {
	t := &s.tls
	name := l.sni
	if l.tls && !l.explicit {
		name = cmp.Or(name, t.checkSNI)
	} else if t.checkSNI != "" {
		s.note("check-sni has no effect on this check, as in HAProxy")
	}
	switch {
	case t.on && !l.tls:
		s.setCheck("tls", "false")
	case t.on: // it has the settings of the pool
	case !l.tls:
		if t.verify+t.caFile != "" {
			s.note("verify and ca-file have no effect, as in HAProxy: no connection to this server verifies a certificate")
		}
	case t.verify == "none":
		s.setCheck("verify", "false")
	default:
		if t.caFile != "" && t.caFile != "@system-ca" {
			s.setCheck("ca_file", draft.Quote(t.caFile))
		}
		if name = cmp.Or(name, t.host); name == "" {
			s.setCheck("verify_name", "false")
		}
	}
	if l.tls && !t.on {
		s.setCheck("tls", "true")
		if t.cert != "" {
			s.checkLacks("crt: a check shows a certificate only if the whole pool uses TLS; check.command can run curl with it")
		}
	}
	if l.tls && name != "" {
		s.setCheck("server_name", draft.Quote(name))
	}
}

// checkProxyHeader reports a difference to Tandem, whose checks send the pool's PROXY header unless they name a port.
func (s *server) checkProxyHeader(l checkLink) {
	_, port, _ := cutPort(s.addr)
	s.proxiedCheck = s.proto != "none" && l.proxyHeader && cmp.Or(l.port, port) == port
	sends := s.proxiedCheck || s.proto != "none" && l.port == ""
	onlyConnects := s.p.check == "" && !l.tls
	switch {
	case sends == l.proxyHeader, onlyConnects:
	case sends:
		s.note("its check sends a PROXY header, as all connections to that port do")
	default:
		s.checkLacks("the PROXY header: a check sends one only to the port for clients, with send_proxy")
	}
}

// checkLacks records that the server's check no longer sends something that the server may insist on.
func (s *server) checkLacks(what string) {
	s.note("the server is down if its check needs " + what)
	s.mayBeDown = true
}

// setCheck sets a key of the pool's check, unless another server has given it another value.
func (s *server) setCheck(key, value string) {
	key = "check." + key
	if is := s.p.pool.Value(key); is != "" && is != value {
		s.note(fmt.Sprintf("all backends of a pool are checked alike: %s is %s", key, is))
		return
	}
	s.p.pool.Set(key, value, s.from.Position)
}
