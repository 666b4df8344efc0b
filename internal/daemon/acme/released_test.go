package acme

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/pinned"
)

func TestReleasedCertificatesOpenWhole(t *testing.T) {
	for _, release := range pinned.Since("5ffb9af") {
		t.Run(release, func(t *testing.T) { openReleased(t, release) })
	}
}

// A balancer of the release has stored the file, with keys and a certificate from the authority of these tests.
func openReleased(t *testing.T, release string) {
	data, err := os.ReadFile("testdata/" + release + "-certificates")
	if err != nil {
		t.Fatal(err)
	}
	var stored ipc.Stored
	if err := json.Unmarshal(data, &stored); err != nil {
		t.Fatal(err)
	}
	store, err := decodeStore(stored.Store)
	if err != nil {
		t.Fatal(err)
	}
	c, issued := store.Names["www.example.com"].Certificate, stored.Issued.Certificates["www.example.com"]
	if c == nil || !bytes.Equal(c.Chain, issued.Chain) || !bytes.Equal(c.Key, issued.Key) || len(store.Accounts) != 1 {
		t.Fatalf("%+v", store)
	}
	for _, account := range store.Accounts {
		if _, err := parseKey(account.Key); err != nil {
			t.Error(err)
		}
	}
}
