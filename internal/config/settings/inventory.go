package settings

import (
	"bytes"
	"compress/flate"
	"encoding/json"
)

// Inventory lists all of a configuration that is not a default, contents of named files included, so that balancers can
// name their differences. It has no secrets.
type Inventory struct {
	Digest string `json:"digest"`           // equal on balancers whose entries are equal
	Key    string `json:"key,omitempty"`    // identifies the key in the sums of secrets; empty: there is none, and secrets have no sums
	Packed []byte `json:"packed,omitempty"` // the entries, which are rarely needed
}

// Entry is a key, a table, or the contents of the files that a key names.
type Entry struct {
	Name     string `json:"name"` // as in a reload's changes
	Table    bool   `json:"table,omitempty"`
	Contents bool   `json:"contents,omitempty"`
	Value    string `json:"value,omitempty"`   // of a key, shortened, and with stars for what may be secret
	Default  string `json:"default,omitempty"` // of a key
	Sum      string `json:"sum,omitempty"`     // of what Value does not show
	Secret   bool   `json:"secret,omitempty"`  // Sum depends on Inventory.Key
	// Switch is a table or key that has an effect by being there. It also has Contents set, since versions that know no
	// switches ignore contents that only one balancer has.
	Switch bool `json:"switch,omitempty"`
}

// PackEntries returns Inventory.Packed.
func PackEntries(entries []Entry) []byte {
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, flate.BestSpeed) // fails only for invalid levels
	json.NewEncoder(w).Encode(entries)           // texts always have JSON, and a buffer takes everything
	w.Close()
	return b.Bytes()
}

// Entries returns the entries.
func (v *Inventory) Entries() (entries []Entry, err error) {
	err = json.NewDecoder(flate.NewReader(bytes.NewReader(v.Packed))).Decode(&entries)
	return entries, err
}
