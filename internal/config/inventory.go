package config

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
)

// maxListedValue limits a value in an inventory, in bytes.
const maxListedValue = 80

// Inventory lists the configuration for comparison with other balancers. A plain sum of a password would let its reader
// try guesses. So sums of what may be secret are made with the balancer key, and left out if there is none.
func (c *Config) Inventory() settings.Inventory {
	var (
		v   settings.Inventory
		key []byte
	)
	sum := func(secret bool, data []byte) string {
		h := sha256.New()
		switch {
		case secret && key == nil:
			return ""
		case secret:
			h = hmac.New(sha256.New, key)
		}
		h.Write([]byte("tandem inventory\n"))
		h.Write(data)
		return hex.EncodeToString(h.Sum(nil)[:8])
	}
	if keys := c.Cluster.BalancerKeys; len(keys) > 0 {
		key = keys[0]
		v.Key = sum(true, nil)
	}
	contents := contentsOf(c)
	entries := make([]settings.Entry, 0, len(c.settings)+len(contents))
	for _, s := range c.settings {
		e := settings.Entry{Name: s.Name, Table: s.Table, Default: s.Default}
		if s.Switch {
			entries = append(entries, settings.Entry{Name: s.Name, Value: s.Value, Switch: true, Contents: true})
			continue
		}
		if !s.Table {
			e.Value = hideValue(s.Name[strings.LastIndexByte(s.Name, '.')+1:], s.Value)
			if e.Secret = e.Value != s.Value; e.Secret || len(e.Value) > maxListedValue {
				e.Sum = sum(e.Secret, []byte(s.Value))
			}
			if len(e.Value) > maxListedValue {
				e.Value = strings.ToValidUTF8(e.Value[:maxListedValue], "") + "…"
			}
		}
		entries = append(entries, e)
	}
	for _, f := range contents {
		if f.Key == "control.status_certificate" { // it is for one host's name
			continue
		}
		secret := !slices.ContainsFunc(unguessable, func(end string) bool { return strings.HasSuffix(f.Key, end) })
		entries = append(entries, settings.Entry{Name: f.Key, Contents: true, Secret: secret, Sum: sum(secret, f.Sum)})
	}
	slices.SortStableFunc(entries, func(a, b settings.Entry) int { return cmp.Compare(a.Name, b.Name) })
	h, line := sha256.New(), []byte(nil)
	for _, e := range entries {
		line = append(strconv.AppendQuote(line[:0], e.Name), ' ')
		line = append(strconv.AppendQuote(line, e.Value), ' ')
		line = append(strconv.AppendQuote(line, e.Sum), '\n')
		h.Write(line)
	}
	v.Digest, v.Packed = hex.EncodeToString(h.Sum(nil)[:8]), settings.PackEntries(entries)
	return v
}

// unguessable are the ends of the keys whose files are public, or have a random key in them.
var unguessable = []string{".certificates", ".certificate", "ca_file", ".error_pages", ".source", "_files", ".balancer_key_file"}
