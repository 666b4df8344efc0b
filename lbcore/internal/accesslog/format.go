package accesslog

import (
	"bytes"
	"crypto/tls"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

// Details are the values that only a custom format can ask for. The JSON and HAProxy forms need only an Entry.
type Details struct {
	Headers       []byte // the header values that the format asks for, in order, each followed by a line feed
	Local, Server netip.AddrPort
	ServerName    string // the backend's name for operators
	Node          string
	PID           int

	TLSVersion, Cipher uint16
	SNI                string
}

// AppendLine appends a line of the log in a format, and a line feed.
func AppendLine(dst []byte, f logformat.Format, e *Entry, d *Details) []byte {
	return append(appendFormat(dst, f, e, d, true), '\n')
}

// AppendValue expands the format f into the value of an HTTP header, and appends that to dst. A placeholder without a
// value expands to nothing. Unlike AppendLine, it encodes no bytes, since all text from a parsed request is valid in a
// header.
func AppendValue(dst []byte, f logformat.Format, e *Entry, d *Details) []byte {
	return appendFormat(dst, f, e, d, false)
}

func appendFormat(dst []byte, f logformat.Format, e *Entry, d *Details, log bool) []byte {
	headers := d.Headers
	for i := range f {
		p := &f[i]
		if p.Name == "" {
			dst = append(dst, p.Text...)
			continue
		}
		if n, is := e.number(p.Name, d); is {
			if p.Name == "rc" && e.Redispatched {
				dst = append(dst, '+')
			}
			dst = strconv.AppendInt(dst, n, 10)
			continue
		}
		if out, is := e.appendBare(dst, p.Name); is {
			dst = out
			continue
		}
		if p.Quote {
			dst = append(dst, '"')
		}
		from := len(dst)
		if p.Header != "" {
			var value []byte
			value, headers, _ = bytes.Cut(headers, []byte("\n"))
			dst = append(dst, value...)
		} else {
			dst = e.appendText(dst, p.Name, d, log)
		}
		if log || p.Escape {
			dst = escape(dst, from, p, log)
		}
		switch {
		case p.Quote:
			dst = append(dst, '"')
		case len(dst) == from && log && p.Name != "HQ":
			dst = append(dst, '-')
		}
	}
	return dst
}

// number returns the value of a placeholder that is a number.
func (e *Entry) number(name string, d *Details) (n int64, is bool) {
	ms := func(t time.Duration) (int64, bool) {
		if t < 0 {
			return -1, true
		}
		return t.Milliseconds(), true
	}
	switch name {
	case "cp":
		return int64(e.Client.Port()), true
	case "fp":
		return int64(d.Local.Port()), true
	case "sp":
		return int64(d.Server.Port()), d.Server.IsValid()
	case "pid":
		return int64(d.PID), true
	case "Ts":
		return e.Time.Unix(), true
	case "ST":
		if e.Status == 0 {
			return -1, true
		}
		return int64(e.Status), true
	case "B":
		return int64(e.Out), true
	case "U":
		return int64(e.In), true
	case "TR", "Tq":
		return ms(e.Request)
	case "Tw":
		return ms(e.Queue)
	case "Tc":
		return ms(e.Connect)
	case "Tr":
		return ms(e.Response)
	case "Td":
		if e.Response < 0 {
			return -1, true
		}
		return ms(max(0, e.Total-max(0, e.Request)-max(0, e.Queue)-max(0, e.Connect)-e.Response))
	case "Ta", "Tt":
		return ms(e.Total)
	case "ac":
		return e.Conns, true
	case "fc":
		return e.FrontendConns, true
	case "bc":
		return e.PoolConns, true
	case "sc":
		return e.BackendConns, true
	case "rc":
		return int64(e.Retries), true
	case "sq", "bq":
		return 0, true
	}
	return 0, false
}

// appendBare appends the value of a placeholder that is not a number, but is never quoted either: a time, or the
// termination flags.
func (e *Entry) appendBare(dst []byte, name string) (out []byte, is bool) {
	switch name {
	case "t", "tr":
		return e.Time.AppendFormat(dst, "02/Jan/2006:15:04:05.000"), true
	case "T", "trg":
		return e.Time.UTC().AppendFormat(dst, "02/Jan/2006:15:04:05 -0700"), true
	case "Tl", "trl":
		return e.Time.AppendFormat(dst, "02/Jan/2006:15:04:05 -0700"), true
	case "ms":
		n := e.Time.Nanosecond() / 1e6
		return append(dst, byte('0'+n/100), byte('0'+n/10%10), byte('0'+n%10)), true
	case "ts":
		return append(dst, flag(e.Flags[0]), flag(e.Flags[1])), true
	case "tsc":
		return append(dst, flag(e.Flags[0]), flag(e.Flags[1]), '-', '-'), true
	}
	return dst, false
}

// appendText appends the value of a placeholder that neither number nor appendBare handles, or nothing if it has no
// value.
func (e *Entry) appendText(dst []byte, name string, d *Details, log bool) []byte {
	request := func(b []byte) []byte {
		if log {
			return encode(dst, cut(b))
		}
		return append(dst, b...)
	}
	path, _, _ := bytes.Cut(e.Target, []byte("?"))
	switch name {
	case "ci":
		return e.Client.Addr().AppendTo(dst)
	case "fi":
		return d.Local.Addr().AppendTo(dst)
	case "si":
		return d.Server.Addr().AppendTo(dst)
	case "f", "ft":
		if dst = plain(dst, e.Frontend); name == "ft" && e.TLS {
			dst = append(dst, '~')
		}
	case "b":
		if e.Pool == "" {
			return plain(dst, e.Frontend)
		}
		return plain(dst, e.Pool)
	case "s":
		switch {
		case d.ServerName != "":
			return plain(dst, d.ServerName)
		case e.Backend != "":
			return plain(dst, strings.TrimPrefix(e.Backend, "static "))
		}
		return append(dst, none...)
	case "H":
		return plain(dst, d.Node)
	case "sslv":
		switch d.TLSVersion {
		case tls.VersionTLS12:
			return append(dst, "TLSv1.2"...)
		case tls.VersionTLS13:
			return append(dst, "TLSv1.3"...)
		}
	case "sslc":
		return append(dst, logformat.CipherName(d.Cipher)...)
	case "ssl_fc_sni":
		return plain(dst, d.SNI)
	case "r":
		return e.appendLine(dst)
	case "HM":
		return request(e.Method)
	case "HU":
		return request(e.Target)
	case "HP", "HPO":
		return request(path)
	case "HQ":
		return request(e.Target[len(path):])
	case "HV":
		if !e.TCP {
			return append(dst, e.proto()[1:]...)
		}
	case logformat.User:
		return append(dst, e.User...)
	default:
		return append(dst, e.certificateText(name)...)
	}
	return dst
}

// certificateText returns the value of a placeholder for the client's certificate, or "".
func (e *Entry) certificateText(name string) string {
	switch c := e.Certificate; {
	case c == nil:
	case name == logformat.Subject:
		return c.Subject
	case name == logformat.Issuer:
		return c.Issuer
	case name == logformat.SlashedSubject:
		return c.SlashedSubject
	case name == logformat.SlashedIssuer:
		return c.SlashedIssuer
	case name == logformat.CommonName:
		return c.CommonName
	case name == logformat.SANs:
		return c.SANs
	case name == logformat.Fingerprint:
		return c.Fingerprint
	case name == logformat.Certificate:
		return c.Encoded
	}
	return ""
}

// escape escapes the value in dst[from:]. In a log line, this keeps a client's bytes from ending the line or a quoted
// field.
func escape(dst []byte, from int, p *logformat.Part, log bool) []byte {
	const hex = "0123456789ABCDEF"
	end := len(dst)
	for i := from; i < end; i++ {
		switch c := dst[i]; {
		case p.Escape && (c == '"' || c == '\\' || c == ']'):
			dst = append(dst, '\\', c)
		case log && (unsafeInLog(c) || p.Header != "" && unsafeInLoggedHeader(c)):
			dst = append(dst, '#', hex[c>>4], hex[c&15])
		default:
			dst = append(dst, c)
		}
	}
	return dst[:from+copy(dst[from:], dst[end:])]
}

// unsafeInLog reports whether c must be encoded in every value of a log line.
func unsafeInLog(c byte) bool { return c < ' ' || c >= 0x7f || c == '"' || c == '\\' }

// unsafeInLoggedHeader reports whether c must also be encoded in the value of a header. HAProxy logs headers as {a|b},
// and "#" begins an encoded byte.
func unsafeInLoggedHeader(c byte) bool { return c == '#' || c == '{' || c == '|' || c == '}' }
