package control

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/membership"
)

// Each balancer's status has a digest of its inventory. If another one's differs, this one asks where. An inventory may
// be too large for an answer, so its entries are divided into parts by their names. The question has a sum for each
// part, and the answer the entries of the parts with other sums.

const (
	inventoryPrefix = "inventory v1 " // followed by an inventoryRequest; it and the answer are compressed JSON
	inventoryParts  = 256
	// maxDifferences limits the differences that are named for one balancer.
	maxDifferences = 10
)

type inventoryRequest struct {
	Sums [inventoryParts]uint64 `json:"sums"`
}

type inventoryResponse struct {
	Digest string                   `json:"digest"`
	Key    string                   `json:"key"`
	Parts  map[int][]settings.Entry `json:"parts"`
	More   bool                     `json:"more,omitempty"` // further parts differ, but did not fit
}

// inventory is a settings.Inventory in parts.
type inventory struct {
	digest, key string
	parts       [inventoryParts][]settings.Entry
}

func openInventory(packed *settings.Inventory) (*inventory, error) {
	entries, err := packed.Entries()
	if err != nil {
		return nil, fmt.Errorf("inventory: %w", err)
	}
	v := &inventory{digest: packed.Digest, key: packed.Key}
	for _, e := range entries {
		h := fnv.New32a()
		h.Write([]byte(e.Name))
		part := &v.parts[h.Sum32()%inventoryParts]
		*part = append(*part, e)
	}
	return v, nil
}

func (v *inventory) request() (q inventoryRequest) {
	for i, part := range v.parts {
		h := fnv.New64a()
		for _, e := range part {
			fmt.Fprintf(h, "%q %q %q\n", e.Name, e.Value, e.Sum)
		}
		q.Sums[i] = h.Sum64()
	}
	return q
}

// answer returns the encoded answer to a request, in at most limit bytes.
func (v *inventory) answer(q inventoryRequest, limit int) ([]byte, error) {
	var differ []int
	for i, sum := range v.request().Sums {
		if sum != q.Sums[i] {
			differ = append(differ, i)
		}
	}
	for n := len(differ); ; n /= 2 {
		r := inventoryResponse{Digest: v.digest, Key: v.key, Parts: map[int][]settings.Entry{}, More: n < len(differ)}
		for _, i := range differ[:n] {
			r.Parts[i] = v.parts[i]
		}
		if b, err := compressJSON(r); err != nil || len(b) <= limit || n == 0 {
			return b, err
		}
	}
}

// differences names the differences between this inventory, of the balancer self, and the one of peer.
func (v *inventory) differences(self, peer string, r inventoryResponse) (status.Differences, error) {
	type id struct {
		name     string
		contents bool
	}
	type pair struct{ own, other *settings.Entry }
	pairs := map[id]pair{}
	for i, theirs := range r.Parts {
		if i < 0 || i >= inventoryParts {
			return status.Differences{}, errors.New("inventory: there is no such part")
		}
		for _, e := range v.parts[i] {
			pairs[id{e.Name, e.Contents}] = pair{own: &e}
		}
		for _, e := range theirs {
			pairs[id{e.Name, e.Contents}] = pair{pairs[id{e.Name, e.Contents}].own, &e}
		}
	}
	ids := slices.SortedFunc(maps.Keys(pairs), func(a, b id) int {
		last := map[bool]int{true: 1} // contents come after the key that names their files
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(last[a.contents], last[b.contents]))
	})
	d := status.Differences{Node: peer, More: r.More}
	var named []string // a table that one balancer lacks stands for all its keys, and a key for its files
	for _, k := range ids {
		if slices.ContainsFunc(named, func(n string) bool { return k.name == n || strings.HasSuffix(n, ".") && strings.HasPrefix(k.name, n) }) {
			continue
		}
		p := pairs[k]
		text := describeDifference(self, peer, p.own, p.other, v.key == r.Key)
		switch {
		case text == "":
			continue
		case len(d.What) == maxDifferences:
			d.More = true
			return d, nil
		case cmp.Or(p.own, p.other).Table:
			k.name += "."
		}
		d.What, named = append(d.What, text), append(named, k.name)
	}
	return d, nil
}

// describeDifference compares two entries of one name, one of which may be nil. It returns "" if no difference is known.
func describeDifference(self, peer string, own, other *settings.Entry, sameKey bool) string {
	e := cmp.Or(own, other)
	table := strings.Replace(e.Name, ".", " ", 1)
	if address, ok := strings.CutPrefix(e.Name, "vip."); ok {
		table = "VIP " + address
	}
	both := own != nil && other != nil
	otherSum := both && own.Sum != other.Sum && (sameKey || !own.Secret && !other.Secret)
	value := func(one *settings.Entry) string {
		switch {
		case one != nil:
			return one.Value
		case e.Default == "" || e.Default == "0":
			return "not set"
		}
		return e.Default
	}
	switch {
	case e.Table && own == nil:
		return self + " has no " + table
	case e.Table && other == nil:
		return peer + " has no " + table
	case e.Switch && !both && e.Value == "":
		return map[bool]string{true: self, false: peer}[own == nil] + " has no " + table
	case e.Contents && otherSum:
		return fmt.Sprintf("the files of %s differ between %s and %s", e.Name, self, peer)
	case e.Contents && !e.Switch:
	case value(own) != value(other):
		return fmt.Sprintf("%s is %s on %s, and %s on %s", e.Name, value(own), self, value(other), peer)
	case otherSum:
		return fmt.Sprintf("%s differs between %s and %s", e.Name, self, peer)
	}
	return ""
}

// comparison is the result of comparing this balancer with another one.
type comparison struct {
	own, other string // the digests; other is empty if that balancer's version has none
	hash       string // its status.Config.Hash
	failed     bool   // the digests differ, and it has not said where
	status.Differences
}

// comparisons has the latest comparison with each balancer. Its zero value is ready, and it is safe for concurrent use.
type comparisons struct {
	mu sync.Mutex
	of map[string]comparison
}

func (cs *comparisons) get(node string) comparison {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.of[node]
}

func (cs *comparisons) set(c comparison) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if _, known := cs.of[c.Node]; !known && (cs.of == nil || len(cs.of) >= 2*maxViews) {
		cs.of = make(map[string]comparison) // the present balancers are compared again within seconds
	}
	cs.of[c.Node] = c
}

// addTo completes what the announced hashes say with the comparisons that are still true.
func (cs *comparisons) addTo(config *status.Config, members []membership.Member) {
	for _, m := range presentBalancers(members) {
		c := cs.get(m.Name)
		if hash := strings.TrimPrefix(m.Meta.Config, hashMark); c.own != config.Digest || c.Node == "" || hash != "" && hash != c.hash {
			continue
		}
		is := func(name string) bool { return name == m.Name }
		switch differs := len(c.What) > 0 || c.More; {
		case differs:
			config.Differences = append(config.Differences, c.Differences)
			config.NotCompared = slices.DeleteFunc(config.NotCompared, is)
			config.Others = append(slices.DeleteFunc(config.Others, is), m.Name)
		case slices.Contains(config.Others, m.Name):
		case c.other == "" || c.failed:
			config.NotCompared = append(slices.DeleteFunc(config.NotCompared, is), m.Name)
		default:
			config.NotCompared = slices.DeleteFunc(config.NotCompared, is)
		}
	}
	slices.Sort(config.Others)
	slices.Sort(config.NotCompared)
}
