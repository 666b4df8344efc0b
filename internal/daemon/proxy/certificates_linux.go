package proxy

import (
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// withIssued returns t with the certificates that were issued for its names. A name that no certificate fits gets a
// placeholder. These come last, since the first certificate is the default.
func withIssued(t settings.TLS, issued map[string]settings.Certificate) (*settings.TLS, error) {
	t.Certificates = slices.Clone(t.Certificates)
	var missing []string
	for _, name := range t.Names {
		if cert, ok := issued[name]; ok {
			t.Certificates = append(t.Certificates, cert)
		} else {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return &t, nil
	}
	covered := namesIn(t.Certificates)
	for _, name := range missing {
		if _, domain, _ := strings.Cut(name, "."); covered[name] || covered["*."+domain] {
			continue
		}
		cert, err := placeholderCert(name)
		if err != nil {
			return nil, err
		}
		t.Certificates = append(t.Certificates, cert)
	}
	return &t, nil
}

// namesIn returns the names of certificates, in lower case. It skips unreadable ones, which tlsConfig reports.
func namesIn(certs []settings.Certificate) map[string]bool {
	names := map[string]bool{}
	for _, c := range certs {
		if cert, err := parseKeyPair(c); err == nil {
			for _, name := range cert.Leaf.DNSNames {
				names[strings.ToLower(name)] = true
			}
		}
	}
	return names
}
