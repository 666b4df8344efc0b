package lbcore

import (
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/logformat"
)

// format is a parsed text with placeholders, for a line of the access log or the value of a header. It is immutable.
type format struct {
	parts             logformat.Format
	headers           []headerPlaceholder
	local, tls        bool // whether the format shows the local address, and whether it shows TLS details
	user, certificate bool // whether it shows the client's user name, and whether it shows the certificate
}

type headerPlaceholder struct {
	name  []byte
	whole bool // show the whole value, not only the part after the last comma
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

// newFormattedHeaders parses pairs of a header name and a format. The formats must be valid.
func newFormattedHeaders(lines [][2]string, use logformat.Use) (all []formattedHeader) {
	for _, l := range lines {
		f, _ := newFormat(l[1], use)
		all = append(all, formattedHeader{l[0], strings.ToLower(l[0]), f})
	}
	return all
}
