// Package logformat parses texts with placeholders in the notation of HAProxy's log-format, such as "%ci %ST %{+Q}r".
// They describe lines of the access log and values of headers. The package knows only the notation: the proxy fills
// in the values.
package logformat

import (
	"fmt"
	"slices"
	"strings"
)

// Part is a piece of a format: plain text, or one placeholder.
type Part struct {
	Text   string // if Name is empty
	Name   string // of the placeholder, such as "ci"; Header or WholeHeader for a header of the request
	Header string // the name of that header, in lower case
	Quote  bool   // %{+Q}: the value stands in quotes
	Escape bool   // %{+E}: a backslash precedes each quote, backslash and ] in it
}

// The names of placeholders for a header of the request.
const (
	Header      = "req.hdr"  // its last value; commas separate values
	WholeHeader = "req.fhdr" // its last line
)

// The names of placeholders for who the client is. They are written in brackets: %[user].
const (
	User        = "user" // whose password has been verified
	Subject     = "client_subject"
	Issuer      = "client_issuer"
	SANs        = "client_san"
	Fingerprint = "client_fingerprint"
	Certificate = "client_certificate"

	SlashedSubject = "ssl_c_s_dn" // as HAProxy writes it
	SlashedIssuer  = "ssl_c_i_dn"
	CommonName     = "ssl_c_s_dn(cn)"
)

// CertificateNames are those of them that come from the client's certificate.
var CertificateNames = []string{Subject, Issuer, SANs, Fingerprint, Certificate, SlashedSubject, SlashedIssuer, CommonName}

// Format is a parsed format.
type Format []Part

// Use says where a format is filled in. That decides which values are known by then.
type Use uint8

// The uses of a format.
const (
	InRequest Use = 1 << iota
	InResponse
	InLog

	Anywhere = InRequest | InResponse | InLog // to find the placeholders of a format that has been checked for its use
)

// Bounds of a format.
const (
	MaxText    = 2048 // bytes
	MaxHeaders = 16   // placeholders for headers
)

// The lines of HAProxy's option httplog and option tcplog.
const (
	HTTPLog = `%ci:%cp [%tr] %ft %b/%s %TR/%Tw/%Tc/%Tr/%Ta %ST %B %CC %CS %tsc %ac/%fc/%bc/%sc/%rc %sq/%bq %{+Q}r`
	TCPLog  = `%ci:%cp [%t] %ft %b/%s %Tw/%Tc/%Tt %B %ts %ac/%fc/%bc/%sc/%rc %sq/%bq`
)

// placeholders lists the names by where they are known.
var placeholders = map[Use]string{
	InRequest | InResponse | InLog: "ci cp fi fp f ft b H pid t tr T Tl trg trl Ts ms sslv sslc HV " + sni + " " + User + " " + strings.Join(CertificateNames, " "),
	InRequest | InLog:              "r HM HU HP HPO HQ " + Header + " " + WholeHeader,
	InResponse | InLog:             "s si sp",
	InLog:                          "ST B U TR Tq Tw Tc Tr Td Ta Tt ts tsc ac fc bc sc rc sq bq CC CS",
}

const sni = "ssl_fc_sni"

// fetches are other spellings of placeholders, as in %[src].
var fetches = map[string]string{
	"src": "ci", "src_port": "cp", "dst": "fi", "dst_port": "fp", "fe_name": "f", "be_name": "b", "srv_name": "s", "hostname": "H",
	"date": "Ts", "date()": "Ts", "ssl_fc_protocol": "sslv", "ssl_fc_cipher": "sslc", sni: sni, "status": "ST",
	"method": "HM", "capture.req.method": "HM", "url": "HU", "capture.req.uri": "HU", "pathq": "HU", "path": "HPO", "capture.req.ver": "HV",
	User: User, Subject: Subject, Issuer: Issuer, SANs: SANs, Fingerprint: Fingerprint, Certificate: Certificate,
	SlashedSubject: SlashedSubject, SlashedIssuer: SlashedIssuer, CommonName: CommonName, "ssl_c_s_dn(CN)": CommonName,
}

// Parse parses a format. For the log, "httplog" and "tcplog" stand for HTTPLog and TCPLog.
func Parse(s string, use Use) (f Format, err error) {
	if named, is := map[string]string{"httplog": HTTPLog, "tcplog": TCPLog}[s]; is && use == InLog {
		s = named
	}
	if len(s) > MaxText || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }) {
		return nil, fmt.Errorf("a format is one line of at most %d bytes", MaxText)
	}
	var options Part // as %o has set them
	headers := 0
	for s != "" {
		text, rest, found := strings.Cut(s, "%")
		if after, literal := strings.CutPrefix(rest, "%"); literal {
			text, rest, found = text+"%", after, false
		}
		if s = rest; text != "" {
			f = append(f, Part{Text: text})
		}
		if !found {
			continue
		}
		p := options
		if s, err = p.parse(rest); err != nil {
			return nil, err
		}
		if p.Name == "o" {
			options = p
			continue
		}
		if err := p.check("%"+rest[:len(rest)-len(s)], use); err != nil {
			return nil, err
		}
		if p.Header != "" {
			headers++
		}
		f = append(f, p)
	}
	if headers > MaxHeaders {
		return nil, fmt.Errorf("a format names at most %d headers", MaxHeaders)
	}
	return f, nil
}

// parse reads the placeholder at the beginning of s, which follows a percent sign, and returns what comes after it.
func (p *Part) parse(s string) (rest string, err error) {
	if inside, has := strings.CutPrefix(s, "{"); has {
		var options string
		if options, s, has = strings.Cut(inside, "}"); !has {
			return "", fmt.Errorf("%%{%s has no }", inside)
		}
		for o := range strings.SplitSeq(options, ",") {
			switch o {
			case "+Q", "-Q":
				p.Quote = o[0] == '+'
			case "+E", "-E":
				p.Escape = o[0] == '+'
			default:
				return "", fmt.Errorf("%q is no option of a placeholder: there are +Q and +E", o)
			}
		}
	}
	inside, has := strings.CutPrefix(s, "[")
	if !has {
		rest = strings.TrimLeftFunc(s, func(r rune) bool { return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' })
		p.Name = s[:len(s)-len(rest)]
		return rest, nil
	}
	fetch, rest, has := strings.Cut(inside, "]")
	if !has {
		return "", fmt.Errorf("%%[%s has no ]", inside)
	}
	p.Name = fetches[fetch]
	name, arg, _ := strings.Cut(fetch, "(")
	header, closed := strings.CutSuffix(arg, ")")
	switch name = "req." + strings.TrimPrefix(name, "req."); {
	case (name == Header || name == WholeHeader) && closed && isToken(header):
		p.Name, p.Header = name, strings.ToLower(header)
		if strings.HasPrefix(fetch, "hdr") || strings.HasPrefix(fetch, "fhdr") {
			p.Text = fetch // see check
		}
	case strings.HasPrefix(fetch, "var("):
		return "", fmt.Errorf("%%[%s]: there are no variables", fetch)
	case strings.Contains(fetch[strings.IndexByte(fetch, ')')+1:], ","):
		return "", fmt.Errorf("%%[%s]: there are no converters", fetch)
	}
	return rest, nil
}

// check reports a placeholder that has no value in that use.
func (p *Part) check(written string, use Use) error {
	if p.Text != "" && use&InRequest == 0 { // without "req.", HAProxy reads the message at hand
		return fmt.Errorf("%s would be a header of the response: write %%[%s(%s)] for that of the request", written, p.Name, p.Header)
	}
	p.Text = ""
	for known, names := range placeholders {
		switch {
		case !slices.Contains(strings.Fields(names), p.Name):
		case known&use == 0:
			return fmt.Errorf("%s has no value in %s", written, map[Use]string{InRequest: "a request", InResponse: "a response"}[use])
		default:
			return nil
		}
	}
	if written == "%" {
		return fmt.Errorf("a percent sign is written %s", "%%")
	}
	return fmt.Errorf("there is no placeholder %s", written)
}

func isToken(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '_' || r == '.')
	})
}

// Has reports whether the format has one of these placeholders.
func (f Format) Has(names ...string) bool {
	return slices.ContainsFunc(f, func(p Part) bool { return slices.Contains(names, p.Name) })
}

// HasIdentity reports whether the format says who the client is.
func (f Format) HasIdentity() bool { return f.Has(User) || f.Has(CertificateNames...) }
