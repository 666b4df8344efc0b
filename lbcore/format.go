package lbcore

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

// format is a text with placeholders, in the form that requests need. It is immutable.
type format struct {
	parts             logformat.Format
	headers           []headerPlaceholder
	local, tls        bool // it shows the address that the client connected to; details of TLS
	user, certificate bool // it shows these of the client
}

type headerPlaceholder struct {
	name  []byte
	whole bool // commas do not separate values
}

func newFormat(text string, use logformat.Use) (*format, error) {
	parts, err := logformat.Parse(text, use)
	f := &format{parts: parts, local: parts.Has("fi", "fp"), tls: parts.Has("sslv", "sslc", "ssl_fc_sni")}
	f.user, f.certificate = parts.Has(logformat.User), parts.Has(logformat.CertificateNames...)
	for _, p := range parts {
		if p.Header != "" {
			f.headers = append(f.headers, headerPlaceholder{[]byte(p.Header), p.Name == logformat.WholeHeader})
		}
	}
	return f, err
}

// formattedHeader is a header whose value has a format.
type formattedHeader struct {
	name, lower string
	value       *format
}

// newFormattedHeaders expects lines that have been checked.
func newFormattedHeaders(lines [][2]string, use logformat.Use) (all []formattedHeader) {
	for _, l := range lines {
		f, _ := newFormat(l[1], use)
		all = append(all, formattedHeader{l[0], strings.ToLower(l[0]), f})
	}
	return all
}
