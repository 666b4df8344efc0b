package config

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/netlist"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// noClient stands in a condition whose files are empty, since one without any network would fit every client.
var noClient = netip.PrefixFrom(netip.IPv6Unspecified(), 128)

// allowAll is how a frontend says that it is open to everybody on purpose.
const allowAll = `allow = ["0.0.0.0/0", "::/0"]`

// isPublic reports whether a list of networks has all addresses of each family that it names.
func isPublic(networks []netip.Prefix) bool {
	whole := map[int]bool{} // by the length of the family's addresses
	for _, p := range networks {
		family := p.Addr().BitLen()
		whole[family] = whole[family] || p.Bits() == 0
	}
	return len(whole) > 0 && !slices.Contains(slices.Collect(maps.Values(whole)), false)
}

// accessFiles adds the networks of allow_files and deny_files. table names a filter, or is empty for the frontend itself.
func (c *frontendChecker) accessFiles(table string, raw *rawAccessFiles, allow, deny *[]netip.Prefix) {
	c.addNetworks(table, raw.DenyFiles, deny)
	c.addAllowed(table, raw.AllowFiles, allow)
}

// addAllowed is addNetworks for a list that must not stay empty, since it would then admit everybody.
func (c *frontendChecker) addAllowed(table string, names list, to *[]netip.Prefix) {
	if c.addNetworks(table, names, to) && len(*to) == 0 {
		c.add(names.At, names.V[0].V+" has no network, so every client would be refused",
			`if that is meant, write deny = ["0.0.0.0/0", "::/0"] instead`)
	}
}

// warnAllowedProxies warns of an allow that names a network of the proxies in front, and so seems to be meant for their
// connections.
func (c *frontendChecker) warnAllowedProxies(f *settings.Frontend) {
	proxies := map[netip.Prefix]bool{}
	for _, p := range slices.Concat(f.Trusted, f.AcceptProxy) {
		proxies[p] = p.Bits() > 0
	}
	check := func(at position, allow []netip.Prefix) {
		if i := slices.IndexFunc(allow, func(p netip.Prefix) bool { return proxies[p] }); i >= 0 {
			c.warn(at, fmt.Sprintf("allow has %s, a network of your proxies, but it applies to the visitors that they name: those from elsewhere are refused", allow[i]),
				"to let only the proxies connect, use connect_from or connect_from_files of the frontend instead")
		}
	}
	check(c.raw.Key, f.Sources.Allow)
	for i, raw := range c.raw.Filter[:min(len(c.raw.Filter), len(f.Filters))] {
		check(raw.Key, f.Filters[i].Allow)
	}
}

// sourceFiles adds the networks of source_files and not_source_files to the conditions of a rule or filter.
func (c *frontendChecker) sourceFiles(table string, raw *rawEntry, rule *route.Rule) {
	add := func(names list, to *[]netip.Prefix) {
		c.addNetworks(table, names, to)
		if len(names.V) > 0 && len(*to) == 0 {
			*to = []netip.Prefix{noClient}
		}
	}
	add(raw.SourceFiles, &rule.Sources)
	add(raw.NotSourceFiles, &rule.NotSources)
}

// addNetworks appends the networks of some files to a list. It reports whether there are files, and all of them are good.
func (c *frontendChecker) addNetworks(table string, names list, to *[]netip.Prefix) bool {
	if len(names.V) == 0 {
		return false
	}
	c.listed += len(*to)
	for _, name := range names.V {
		networks, ok := c.networkFile(name)
		if !ok {
			return false
		}
		if c.listed+len(networks) > route.MaxNetworks {
			c.add(name.At, fmt.Sprintf("with %s, all lists together have more than %d networks", name.V, route.MaxNetworks),
				"a file counts each time that it is named; name it in one filter instead of several rules")
			return false
		}
		c.listed += len(networks)
		*to = append(*to, networks...)
	}
	frontend := "frontend." + cmp.Or(c.raw.Name.V, c.raw.Listen.V+settings.Suffix(c.raw.Mode.V))
	c.cfg.lists = append(c.cfg.lists, content{Key: join(frontend, join(table, names.key)), Sum: sumOfNetworks(*to), Networks: len(*to)})
	return true
}

// networkFile returns the networks of a file, which is read once. An error is reported where it is named first.
func (c *frontendChecker) networkFile(name text) (_ []netip.Prefix, ok bool) {
	networks, known := c.networkLists[name.V]
	if !known {
		networks = c.readNetworks(name)
		c.networkLists[name.V] = networks
	}
	return networks, networks != nil
}

// readNetworks returns nil only after an error.
func (c *frontendChecker) readNetworks(name text) []netip.Prefix {
	data, err := c.read(name.V)
	if err != nil && !errors.Is(err, errTooOpen) {
		c.add(name.At, fmt.Sprintf("cannot read %s: %v", name.V, withoutPath(err)),
			cmp.Or(deniedRemedy(err), relativeRemedy(name.At)))
		return nil
	}
	networks, err := netlist.Parse(data)
	if err != nil {
		remedy := ""
		if line, is := errors.AsType[*netlist.LineError](err); is {
			remedy = "write one on each line, such as 192.0.2.7, 10.0.0.0/8 or 2001:db8::/32"
			if strings.ContainsAny(line.Text, ".:<") { // a key has none of these
				remedy = fmt.Sprintf("it has %.60q; %s", line.Text, remedy)
			}
		}
		c.add(name.At, fmt.Sprintf("%s: %v", name.V, err), remedy)
		return nil
	}
	c.cfg.networkFiles = append(c.cfg.networkFiles, outlineOfNetworks(name.V, data, networks))
	return networks
}

func sumOfNetworks(all []netip.Prefix) []byte {
	h := sha256.New()
	var line []byte
	for _, p := range all {
		line, _ = p.AppendBinary(append(line[:0], byte(p.Addr().BitLen()))) // it never fails
		h.Write(line)
	}
	return h.Sum(nil)
}
