package config

import (
	"fmt"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/logformat"
	"github.com/tandem-lb/tandem/lbcore/check"
)

// SyslogFacilities are the names of the facilities, in the order of their numbers (RFC 5424, 6.2.1).
var SyslogFacilities = strings.Fields("kern user mail daemon auth syslog lpr news uucp cron auth2 ftp ntp audit alert cron2 " +
	"local0 local1 local2 local3 local4 local5 local6 local7")

// collectors checks access_log.syslog.
func (c *checker) collectors(l list) (all []settings.Syslog) {
	for _, t := range l.V {
		words := append(strings.Fields(t.V), "")
		s := settings.Syslog{Network: "unixgram", Address: words[0], Facility: facilities["local0"], Tag: "tandem"}
		switch network, address, _ := strings.Cut(words[0], "://"); {
		case (network == "udp" || network == "tcp") && isSeed(address):
			s.Network, s.Address = network, withPort(address, syslogPorts[network])
		case !strings.HasPrefix(words[0], "/") || len(words[0]) > check.MaxSocket:
			c.add(t.At, fmt.Sprintf("%q is not the address of a syslog collector", words[0]), `for example "/dev/log", "udp://10.0.0.5:514" or "tcp://logs.example.com"`)
			continue
		}
		for _, w := range words[1 : len(words)-1] {
			if !setSyslogOption(&s, w) {
				c.add(t.At, fmt.Sprintf("%q is no option of a syslog collector", w), "there are facility=local0 (or local1 to local7, daemon, user and so on), tag=NAME and rfc5424")
			}
		}
		all = append(all, s)
	}
	return all
}

func setSyslogOption(s *settings.Syslog, word string) (ok bool) {
	const maxTag = 32 // RFC 3164, 4.1.3
	switch key, value, _ := strings.Cut(word, "="); key {
	case "facility":
		for n, name := range SyslogFacilities {
			if name == value {
				s.Facility, ok = n, true
			}
		}
	case "tag":
		s.Tag = value
		ok = value != "" && len(value) <= maxTag && !strings.ContainsFunc(value, func(r rune) bool { return r > '~' || r < ' ' || strings.ContainsRune(":[]", r) })
	case "rfc5424":
		s.RFC5424, ok = true, word == key
	}
	return ok
}

// logLine checks frontend.log_format.
func (c *frontendChecker) logLine(logs bool) string {
	t := c.raw.LogFormat
	if !t.Set || t.Bad {
		return ""
	}
	if _, err := logformat.Parse(t.V, logformat.InLog); err != nil {
		c.add(t.At, "log_format: "+err.Error(), `for example "%ci %ST %B %{+Q}r", or "httplog"; docs/reference/access-log.md lists the placeholders`)
	}
	if !logs && !c.partial {
		c.warn(t.At, "log_format has no effect without an access log", "give [access_log] a file or syslog, and leave access_log of the frontend on")
	}
	return t.V
}
