package reload

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"math/big"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

func TestTheStatusLearnsNamesAndEndOfACertificateAndNoKey(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	end := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"www.example.com"}, NotAfter: end}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	tls := &settings.TLS{Certificates: []settings.Certificate{{File: "www.pem", Chain: chain, Key: []byte("top secret")}, {File: "broken.pem", Chain: []byte("no PEM")}}}
	got := certificatesOf([]settings.Frontend{{Name: ":443", TLS: tls}, {Name: ":80"}})
	if len(got) != 1 || got[0].Frontend != ":443" || got[0].File != "www.pem" || len(got[0].Names) != 1 || got[0].Names[0] != "www.example.com" || !got[0].NotAfter.Equal(end) {
		t.Errorf("%+v", got)
	}
	if b, err := json.Marshal(got); err != nil || bytes.Contains(b, []byte("secret")) {
		t.Errorf("%s, %v", b, err)
	}
}
