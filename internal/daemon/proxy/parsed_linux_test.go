package proxy

import (
	"runtime"
	"testing"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"github.com/tandem-lb/tandem/lbcore"
)

func TestUnchangedCertificatesAreParsedOnce(t *testing.T) {
	one, _ := placeholderCert("one.test")
	other, _ := placeholderCert("other.test")
	load := func(certs ...settings.Certificate) *lbcore.TLSConfig {
		c, err := tlsConfig(&settings.TLS{Certificates: certs, ClientCAs: one.Chain})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	before := load(one)
	runtime.GC()
	after := load(other, one)
	if after.Certificates[1].Leaf != before.Certificates[0].Leaf || after.ClientCAs != before.ClientCAs {
		t.Error("a reload has parsed the same bytes again")
	}
	if name := after.Certificates[0].Leaf.DNSNames[0]; name != "other.test" {
		t.Errorf("the new certificate is for %s", name)
	}
	pool, err := backendTLS(&settings.PoolTLS{CAs: one.Chain, Certificate: &one})
	if err != nil || pool.RootCAs != after.ClientCAs || pool.Certificates[0].Leaf != after.Certificates[1].Leaf {
		t.Errorf("a pool has parsed the same bytes again, or %v", err)
	}
	if _, err := parseKeyPair(settings.Certificate{Chain: one.Chain, Key: other.Key}); err == nil {
		t.Error("a known certificate is accepted with another key")
	}
}

func TestAParseCacheForgetsWhatNothingUses(t *testing.T) {
	var cache parseCache[keyPair]
	cache.get(func() (*keyPair, error) { return new(keyPair), nil }, []byte("text"))
	testenv.Until(t, "the cache is empty", func() bool {
		runtime.GC()
		for range cache.values.Range {
			return false
		}
		return true
	})
}
