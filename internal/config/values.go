package config

import (
	"fmt"
	"net"
	"net/netip"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"golang.org/x/net/http/httpguts"
)

// This file checks single values: names, addresses, networks, paths. Each method reports errors and returns the checked
// value.

// label is the form of node, pool, frontend, group and VIP names. They are used in gossip, in metrics and in shell
// commands.
var label = lazyregexp.New(`^[A-Za-z0-9]([A-Za-z0-9._:-]{0,61}[A-Za-z0-9])?$`)

// name reports a name that is not a label.
func (r *report) name(t text, what string) {
	if !t.Bad && !label().MatchString(t.V) {
		r.add(t.At, fmt.Sprintf("%s cannot be %q", what, t.V),
			"use 1 to 63 letters, digits, dots, colons, dashes and underscores, with a letter or digit at both ends")
	}
}

// device returns the name of a network interface, and reports a text that cannot be one (IFNAMSIZ is 16, with the final
// zero). "eth0:1" of ifconfig means an address of eth0 with a label.
func (r *report) device(t text) string {
	if !t.Set || t.Bad {
		return t.V
	}
	name, _, alias := strings.Cut(t.V, ":")
	if name == "" || len(name) > 15 || strings.ContainsAny(name, "/ \t") || name == "." || name == ".." {
		r.add(t.At, fmt.Sprintf("no network interface can be called %q", t.V), "see: ip link")
	} else if alias {
		r.warn(t.At, fmt.Sprintf("%q is taken as the interface %s", t.V, name), fmt.Sprintf("write %q; the part after a colon is the label of an address", name))
	}
	return name
}

// unicast parses an address that one host can have.
func (r *report) unicast(t text) (netip.Addr, bool) {
	a, err := netip.ParseAddr(t.V)
	if err != nil {
		r.add(t.At, fmt.Sprintf("%q is not an IP address", t.V), addressRemedy(t.V))
		return a, false
	}
	why := ""
	switch {
	case a.Is4In6():
		r.add(t.At, fmt.Sprintf("%s is an IPv4 address written as IPv6", a), "write "+a.Unmap().String())
		return a, false
	case a.Zone() != "":
		why = "has a zone"
	case a.IsUnspecified():
		why = "means all addresses, not one"
	case a.IsLoopback():
		why = "is a loopback address, which no other host can reach"
	case a.IsMulticast(), a == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		why = "is a multicast or broadcast address"
	case a.Is6() && a.IsLinkLocalUnicast():
		why = "is link-local: it means something else on each interface"
	default:
		return a, true
	}
	r.add(t.At, fmt.Sprintf("%s %s", a, why), "give an address that clients can reach")
	return a, false
}

// addressRemedy guesses which address was meant.
func addressRemedy(s string) string {
	if p, err := netip.ParsePrefix(s); err == nil {
		return fmt.Sprintf("write %s: the prefix is found from the interface's subnet", p.Addr())
	}
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return fmt.Sprintf("write %s without a port", ap.Addr())
	}
	if a, ok := suggestAddress(s); ok {
		return fmt.Sprintf("write %q", a)
	}
	return `for example "192.168.42.42" or "2001:db8::42"`
}

// host parses an address at which others reach a host. It may be a loopback address if the others are on the same host.
func (r *report) host(t text) netip.Addr {
	if !t.Set || t.Bad {
		return netip.Addr{}
	}
	a, err := netip.ParseAddr(t.V)
	if err == nil && a.IsLoopback() {
		return a
	}
	a, _ = r.unicast(t)
	return a
}

// listen parses an address and port to listen on. An empty host means all addresses and gives an invalid Addr.
func (r *report) listen(t text) (netip.AddrPort, bool) {
	if t.Bad {
		return netip.AddrPort{}, false
	}
	ap, ok := parseListen(t.V)
	if !ok {
		r.add(t.At, fmt.Sprintf("%q is not an address and port to listen on", t.V), listenRemedy(t.V))
		return ap, false
	}
	if ap.Addr().Is4In6() || ap.Addr().Zone() != "" || ap.Addr().IsMulticast() {
		r.add(t.At, fmt.Sprintf("cannot listen on %s", ap), `for example ":80", "192.168.42.42:80" or "[2001:db8::42]:80"`)
		return ap, false
	}
	return ap, true
}

func parseListen(s string) (netip.AddrPort, bool) {
	if digits, found := strings.CutPrefix(s, ":"); found {
		port, err := strconv.ParseUint(digits, 10, 16)
		return netip.AddrPortFrom(netip.Addr{}, uint16(port)), err == nil && port > 0 && digits[0] != '0'
	}
	ap, err := netip.ParseAddrPort(s)
	return ap, err == nil && ap.Port() > 0
}

func listenRemedy(s string) string {
	if _, err := strconv.ParseUint(s, 10, 16); err == nil {
		return fmt.Sprintf("write %q for all addresses", ":"+s)
	}
	if ap, err := netip.ParseAddrPort(suggestEndpoint(s, 80)); err == nil {
		return fmt.Sprintf("write %q", ap)
	}
	if rest, found := strings.CutPrefix(s, "*:"); found {
		return fmt.Sprintf("write %q for all addresses", ":"+rest)
	}
	return `for example ":80" for all addresses, "192.168.42.42:80", "[2001:db8::42]:80"; ports are 1 to 65535`
}

// directory checks the path of a directory, which need not exist yet.
func (r *report) directory(t text) string {
	if t.Set && !t.Bad && !filepath.IsAbs(t.V) && !strings.HasPrefix(t.V, "/") {
		r.add(t.At, fmt.Sprintf("the directory's path %q is not absolute", t.V), "begin it with /")
	}
	return t.V
}

func (r *report) networks(l list) []netip.Prefix {
	var all []netip.Prefix
	for _, t := range l.V {
		prefix, err := netip.ParsePrefix(t.V)
		switch {
		case err != nil:
			r.add(t.At, fmt.Sprintf("%q is not a network", t.V), allowRemedy(t.V))
		case prefix.Addr().Is4In6():
			r.add(t.At, fmt.Sprintf("%q is an IPv4 network written as IPv6", t.V), `write it as IPv4, as in "10.0.0.0/8"`)
		case prefix != prefix.Masked():
			r.add(t.At, fmt.Sprintf("%s is a host in its network, not the network", t.V), networkRemedy(prefix))
		default:
			all = append(all, prefix)
		}
	}
	return all
}

// networkRemedy offers both readings of a host with a prefix, since the wider one may admit far more than was meant.
func networkRemedy(p netip.Prefix) string {
	return fmt.Sprintf("write %q for the whole network, or %q for this one host", p.Masked(), netip.PrefixFrom(p.Addr(), p.Addr().BitLen()))
}

func allowRemedy(s string) string {
	if trimmed := strings.TrimSpace(s); strings.ContainsAny(trimmed, ", ") && strings.Count(trimmed, "/") > 1 {
		return "write a list: " + suggestList(trimmed, !strings.Contains(trimmed, ","))
	} else if _, err := netip.ParsePrefix(trimmed); err == nil {
		return fmt.Sprintf("write %q, without the white space", trimmed)
	}
	if a, err := netip.ParseAddr(s); err == nil {
		return fmt.Sprintf("write %q for this one host", netip.PrefixFrom(a, a.BitLen()))
	}
	if address, mask, found := strings.Cut(s, "/"); found {
		a, err := netip.ParseAddr(address)
		m := net.IPMask(net.ParseIP(mask).To4())
		if ones, bits := m.Size(); err == nil && a.Is4() && bits == 32 {
			return fmt.Sprintf("write %q", netip.PrefixFrom(a, ones).Masked())
		}
	}
	return `for example "10.0.0.0/8" or "2001:db8::/32"`
}

// tags parses items of the form "key=value".
func (r *report) tags(l list) [][2]string {
	var tags [][2]string
	for _, t := range l.V {
		key, value, ok := strings.Cut(t.V, "=")
		if !ok || key == "" {
			r.add(t.At, fmt.Sprintf("%q is not a tag", t.V), `write key=value, as in "zone=a"`)
			continue
		}
		tags = append(tags, [2]string{key, value})
	}
	return tags
}

// socket checks the path of a unix socket: sun_path has room for 107 bytes and a final zero.
func (r *report) socket(t text) string {
	switch {
	case t.Bad:
	case !filepath.IsAbs(t.V) && !strings.HasPrefix(t.V, "/"):
		r.add(t.At, fmt.Sprintf("the socket's path %q is not absolute", t.V), "begin it with /")
	case len(t.V) > 107:
		r.add(t.At, fmt.Sprintf("the socket's path has %d bytes, more than the 107 a unix socket can have", len(t.V)), "use a shorter one")
	}
	return t.V
}

// host is a DNS name (RFC 1123, 2.1, plus the underscores that Docker uses).
var host = lazyregexp.New(`^[A-Za-z0-9_]([A-Za-z0-9_-]{0,62})(\.[A-Za-z0-9_][A-Za-z0-9_-]{0,62})*\.?$`)

func (r *report) seeds(l list) []string {
	var seeds []string
	for _, t := range l.V {
		if !isSeed(t.V) {
			r.add(t.At, fmt.Sprintf("%q is neither a host nor a host and port", t.V), seedRemedy(t.V))
			continue
		}
		seeds = append(seeds, t.V)
	}
	return seeds
}

// isSeed reports whether s is an address or host name, with or without a port.
func isSeed(s string) bool {
	if a, err := netip.ParseAddr(s); err == nil {
		return !a.IsUnspecified() && !a.IsMulticast()
	}
	name, port, err := net.SplitHostPort(s)
	if err != nil {
		return isHost(s)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return false
	}
	if a, err := netip.ParseAddr(name); err == nil {
		return !a.IsUnspecified() && !a.IsMulticast()
	}
	return isHost(name)
}

// isHost reports whether s can be a host name. If its last part is a number, it is a mistyped address.
func isHost(s string) bool {
	last := strings.TrimSuffix(s, ".")
	last = last[strings.LastIndexByte(last, '.')+1:]
	if _, err := strconv.Atoi(last); err == nil {
		return false
	}
	return len(s) <= 253 && host().MatchString(s)
}

func seedRemedy(s string) string {
	if p, err := netip.ParsePrefix(s); err == nil {
		return fmt.Sprintf("write %q", p.Addr().String())
	}
	if strings.Contains(s, ",") {
		return "write a list: " + suggestList(s, false)
	}
	if meant := suggestEndpoint(s, 7946); isSeed(meant) {
		return fmt.Sprintf("write %q", meant)
	}
	return `for example "192.168.42.11", "lb1.example.com" or "[2001:db8::11]:7946"`
}

// program reports a list that does not begin with the path of a program.
func (r *report) program(argv list, what string) {
	switch first := argv.V[0]; {
	case !strings.HasPrefix(first.V, "/"):
		r.add(first.At, fmt.Sprintf("the %s %q is not an absolute path", what, first.V), "write the whole path: programs are not looked for in PATH")
	case len(argv.V) == 1 && strings.Contains(first.V, " "):
		r.warn(first.At, fmt.Sprintf("the name of the program is %q, with all its spaces", first.V), "if that has arguments, write them as separate strings: "+suggestList(first.V, true))
	}
}

// argv returns the words of a required command; nil if the list is not a command.
func (r *report) argv(l list, what string) []string {
	switch {
	case l.Bad:
		return nil
	case len(l.V) == 0:
		if l.Set && !r.partial {
			r.add(l.At, what+" names no program", `for example: `+what+` = ["/usr/local/bin/handler"]`)
		}
		return nil
	}
	r.program(l, what)
	return words(l)
}

func (r *report) path(t text, what string) string {
	if t.Set && !t.Bad && (!strings.HasPrefix(t.V, "/") || strings.HasSuffix(t.V, "/")) {
		r.add(t.At, fmt.Sprintf("the %s %q is not an absolute path of a file", what, t.V), "begin it with /, and end it with the file's name")
	}
	return path.Clean(t.V)
}

// userName is what useradd(8) accepts.
var userName = lazyregexp.New(`^[a-z_][a-z0-9_-]{0,31}$`)

func (r *report) user(t text) string {
	if !t.Bad && !userName().MatchString(t.V) {
		r.add(t.At, fmt.Sprintf("%q is not a user's name", t.V), `for example "tandem-hook"`)
	}
	return t.V
}

// words returns the texts of a list; nil for an empty one.
func words(l list) (out []string) {
	for _, t := range l.V {
		out = append(out, t.V)
	}
	return out
}

// reportDuplicate reports a value that was already used in an earlier place.
func reportDuplicate[K comparable](r *report, seen map[K]position, key K, at position, what string) {
	if first, ok := seen[key]; ok {
		r.add(at, what+" is listed twice", listedBefore(first, at))
		return
	}
	seen[key] = at
}

// listedBefore says where something at one place was given first.
func listedBefore(first, at position) string {
	switch {
	case first.line == 0:
		return "give it once"
	case first.file() != at.file():
		return "it is already in " + first.String()
	}
	return fmt.Sprintf("it is already on line %d", first.line)
}

// framingHeaders are headers that a proxy writes itself.
var framingHeaders = []string{
	"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade", "http2-settings", "content-length", "date",
}

// responseHeaders checks "Name: value" lines.
func (r *report) responseHeaders(l list) (all [][2]string) {
	for _, t := range l.V {
		name, value, found := strings.Cut(t.V, ":")
		value = strings.Trim(value, " \t")
		switch {
		case !found || !httpguts.ValidHeaderFieldName(name):
			r.add(t.At, fmt.Sprintf("%q is not a header", t.V), `write "Name: value", as in "Strict-Transport-Security: max-age=31536000"`)
		case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }):
			r.add(t.At, fmt.Sprintf("the value of %s holds a control character", name), "leave it out")
		case slices.Contains(framingHeaders, strings.ToLower(name)):
			r.add(t.At, fmt.Sprintf("%s frames the message, or belongs to one connection: the proxy writes it", name), "leave it out")
		default:
			all = append(all, [2]string{name, value})
		}
	}
	return all
}
