package config

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"golang.org/x/net/http/httpguts"
)

// maxCredentials bounds a file with credentials for another service, in bytes.
const maxCredentials = 16 << 10

// credentials reads a file with credentials for another service; "" if t names none. No message about such a file may
// quote its content.
func (f *files) credentials(t text) string {
	if !t.Set || t.Bad {
		return ""
	}
	data, err := f.text(t.V)
	content := textfile.Trim(string(data))
	switch {
	case err != nil:
	case content == "":
		err = errors.New("it is empty")
	case len(data) > maxCredentials:
		err = fmt.Errorf("it is larger than %d bytes", maxCredentials)
	default:
		return string(data)
	}
	remedy := readRemedy(t.V, err)
	if errors.Is(err, fs.ErrNotExist) { // tandem keygen cannot make these
		remedy = "put the credentials into a file, and name it here; a relative path starts at the directory of this file"
	}
	f.add(t.At, fmt.Sprintf("cannot read %s: %v", t.V, withoutPath(err)), remedy)
	return ""
}

// accountBinding checks the keys for external account binding (RFC 8555, 7.3.4).
func (c *checker) accountBinding(raw *rawACME) (id string, key []byte) {
	if raw.EABKeyID.Bad || raw.EABKeyFile.Bad {
		return "", nil
	}
	if (raw.EABKeyID.V != "") != raw.EABKeyFile.Set {
		at := raw.EABKeyID.At
		if raw.EABKeyFile.Set {
			at = raw.EABKeyFile.At
		}
		c.add(at, "external account binding needs both eab_key_id and eab_key_file", "the authority gives out the two together")
		return "", nil
	}
	content := textfile.Trim(c.credentials(raw.EABKeyFile))
	if content == "" {
		return "", nil
	}
	key, err := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(content))
	if err != nil || len(key) == 0 {
		c.add(raw.EABKeyFile.At, raw.EABKeyFile.V+" does not hold a key in base64", "it must contain only the HMAC key, as the authority shows it")
		return "", nil
	}
	return raw.EABKeyID.V, key
}

// exporterHeaders are set by the exporter of spans, and not by the configuration.
var exporterHeaders = []string{"content-type", "content-length", "content-encoding", "transfer-encoding", "host"}

// tracingHeaders reads the headers for the collector at endpoint, and returns them as [settings.Tracing] has them.
func (c *checker) tracingHeaders(t text, endpoint *url.URL) (headers string) {
	for i, line := range strings.Split(c.credentials(t), "\n") {
		if line = textfile.Trim(line); line == "" || line[0] == '#' {
			continue
		}
		name, value, found := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		switch {
		case !found || !httpguts.ValidHeaderFieldName(name) || strings.ContainsFunc(value, unicode.IsControl):
			c.add(t.At, fmt.Sprintf("line %d of %s is not a header", i+1, t.V), "write one on each line, as in Authorization: Bearer TOKEN")
			return ""
		case slices.Contains(exporterHeaders, strings.ToLower(name)):
			c.add(t.At, fmt.Sprintf("line %d of %s has a header that Tandem sets itself", i+1, t.V), "leave it out")
			return ""
		}
		headers += name + ": " + value + "\n"
	}
	addr, _ := netip.ParseAddr(endpoint.Hostname())
	if headers != "" && endpoint.Scheme == "http" && !addr.IsLoopback() && endpoint.Hostname() != "localhost" {
		c.warn(t.At, "the headers cross the network unencrypted", "use a collector on this host, or https")
	}
	return headers
}
