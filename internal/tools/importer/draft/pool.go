package draft

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// PoolHead returns the table name of a pool. The pool's name may need quotes, since a dot would begin another table.
func PoolHead(name string) string { return "[pool." + TableKey(name) + "]" }

// IsPoolHead reports whether a head is that of a pool, and not of a table within one.
func IsPoolHead(head string) bool {
	name, is := strings.CutPrefix(head, "[pool.")
	return is && (strings.HasSuffix(name, `"]`) || !strings.Contains(name, "."))
}

// PoolTLSHead returns the name of the table tls for the pool with that head.
func PoolTLSHead(pool string) string { return strings.TrimSuffix(pool, "]") + ".tls]" }

// AddBackend adds a static backend with the options after its address.
func AddBackend(pool *Block, addr netip.AddrPort, words string, from report.Position) {
	pool.Append("backends", Quote(addr.String()+words), from)
}

// SetDefaultWeight gives the backends that join a pool later an ordinary share: the median of the weights that are written.
func SetDefaultWeight(pool *Block, from report.Position) {
	if !pool.Has("backends") {
		return
	}
	var weights []int
	for _, backend := range pool.List("backends", from).Items {
		words := strings.Fields(strings.Trim(backend.Value, `"`))
		for _, word := range words {
			digits, isWeight := strings.CutPrefix(word, "weight=")
			if n, _ := strconv.Atoi(digits); isWeight && n > 0 && !slices.Contains(words, "backup") {
				weights = append(weights, n)
			}
		}
	}
	if slices.Sort(weights); len(weights) > 0 {
		pool.Set("default_weight", strconv.Itoa(weights[(len(weights)-1)/2]), from)
	}
}
