package compare

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
)

// Tandem differs from HAProxy in these ways, whatever the file says. The report lists each one that was seen, and does
// not count it as a difference. So each is recognised as narrowly as possible.
const (
	ownPagesDiffer       = "its own pages, for errors, statistics and metrics, have another text and other headers"
	refusesOtherwise     = "it refuses a source with 403, or with a reset before TLS, where HAProxy does the other"
	guardsPaths          = "where a refusal or a password depends on the path, it decodes paths and refuses ambiguous ones"
	coversCase           = "a refusal, a password or a limit for a path also covers other letter case and a final slash"
	ignoresHostSpelling  = "it compares hosts without their port and their case"
	noForwardProxy       = "it answers CONNECT with 501, and sends a request for a whole URL on with its path alone"
	offersHTTP2          = "it offers HTTP/2 over TLS"
	addsForwarded        = "it sends X-Forwarded-For, -Proto and -Port together"
	removesForwarded     = "it removes X-Forwarded-*, Forwarded, and X-Real-IP and the like of clients that are not in trusted"
	signsCookies         = "its sticky cookie makes the response private, and is signed if the server has no value for it"
	namesInProxyHeader   = "its PROXY header of version 2 also says what the client asked for in TLS"
	clearsNoCookie       = "it does not clear a sticky cookie that no server has a value for"
	serversGetSNI        = "it tells a server over TLS which name it expects"
	sniIsPlain           = "it sends a host as SNI in lower case and without its port, and an IP address not at all"
	checksNameThemselves = "its checks have Host and User-Agent"
	opensOwnPorts        = "it listens for other balancers at ports 7946 and 7947, and on loopback for its status page and to check itself"
	headersOn401         = "its 401 has the headers that the file sets on the responses of servers"
	variesAlways         = "where it may compress, it says Vary: Accept-Encoding of every response that it would compress for some client"
)

// intendedResult reports whether a question has another result on purpose.
func (v *verdict) intendedResult(q question, old, now answer) bool {
	same, why := sameResult(old, now), ""
	forwardProxy := old.got != nil && slices.ContainsFunc(old.got.sections, func(s string) bool { return v.plan.Sections[s].ForwardProxy })
	switch {
	case q.kind == forProxy && !forwardProxy && (now.status == 501 || q.usual != nil && sameResult(now, *q.usual)):
		why = noForwardProxy
	case q.kind == oddPath && q.Bind.Guarded && (!same || old.got != nil && old.got.target != now.got.target || old.header.Get("Location") != now.header.Get("Location")):
		why = guardsPaths
	case same:
	case q.Bind.Covers && now.got == nil && now.status >= 300 && q.kind == otherCase:
		why = coversCase
	case q.kind == oddHost && sameResult(now, *q.usual):
		why = ignoresHostSpelling
	case old.failure == closed && now.status == 403 && now.got == nil, q.TLS && old.status == 403 && old.got == nil && now.failure == closed:
		why = refusesOtherwise
	case now.alpn == "h2" && old.alpn == "" && old.failure == "":
		why = offersHTTP2
	}
	if why != "" {
		v.intend(why)
	}
	return why != ""
}

// forwarded takes the intended differences out of the headers for a server.
func (v *verdict) forwarded(q question, old, now http.Header) {
	for _, h := range append([][2]string{q.Header}, q.headers...) {
		name := http.CanonicalHeaderKey(h[0])
		if i := slices.Index(old[name], h[1]); i >= 0 && (name == "Forwarded" || name == "X-Real-Ip" || strings.HasPrefix(name, "X-Forwarded-")) && quoted(old[name]) != quoted(now[name]) {
			old[name] = slices.Delete(old[name], i, i+1)
			v.intend(removesForwarded)
		}
	}
	truth := map[string]string{"X-Forwarded-For": q.From.String(), "X-Forwarded-Port": strconv.Itoa(int(q.To.Port())), "X-Forwarded-Proto": map[bool]string{false: "http", true: "https"}[q.TLS]}
	for name, value := range truth {
		if q.Bind.Forwarded && len(old[name]) == 0 && slices.Equal(now[name], []string{value}) {
			delete(now, name)
			v.intend(addsForwarded)
		}
	}
}

// stickyCookies takes the values out of the sticky cookies of two responses, and sorts their attributes.
func (v *verdict) stickyCookies(old, now http.Header) {
	found := 0
	old["Set-Cookie"] = slices.DeleteFunc(old["Set-Cookie"], func(line string) bool {
		name, rest, _ := strings.Cut(line, "=")
		clears := slices.Contains(v.plan.Cookies, name) && strings.HasPrefix(rest, "; Expires=Thu, 01-Jan-1970")
		if clears {
			v.intend(clearsNoCookie)
		}
		return clears
	})
	for _, h := range []http.Header{old, now} {
		for i, line := range h["Set-Cookie"] {
			parts := strings.Split(strings.ToLower(strings.ReplaceAll(line, "; ", ";")), ";")
			if name, _, _ := strings.Cut(line, "="); slices.Contains(v.plan.Cookies, name) {
				slices.Sort(parts[1:])
				parts[0] = name + "=…"
				h["Set-Cookie"][i] = strings.Join(parts, "; ")
				found++
			}
		}
	}
	if found < 2 {
		return
	}
	v.intend(signsCookies)
	if !slices.Contains(old["Cache-Control"], "private") {
		now["Cache-Control"] = slices.DeleteFunc(now["Cache-Control"], func(s string) bool { return s == "private" })
	}
}

// builtIn matches the pages that HAProxy has for a status.
var builtIn = lazyregexp.New(`^<html><body><h1>[0-9]{3} [^<]*</h1>[^<]*</body></html>\s*$`)

// ownPages takes the intended differences out of two responses that no server has made. A page from the file stays.
func (v *verdict) ownPages(q question, old, now *answer) {
	const denied = ";st=DENY" // the statistics page redirects to itself when it refuses a command
	numbers := strings.Contains(old.body, "Statistics Report") || strings.HasPrefix(old.body, "# pxname") || strings.HasPrefix(old.body, "# HELP")
	command := strings.Contains(old.header.Get("Location"), ";st=") && strings.Contains(now.header.Get("Location"), ";st=")
	plain := builtIn().MatchString(old.body) || old.body == ""
	if old.status >= 400 && slices.Equal(now.header["Cache-Control"], []string{"no-store"}) && old.header.Get("Cache-Control") != "no-store" {
		delete(old.header, "Cache-Control")
		delete(now.header, "Cache-Control")
		v.intend(ownPagesDiffer)
	}
	for _, h := range v.plan.ResponseHeaders {
		if old.status == 401 && len(old.header.Values(h[0])) == 0 && len(now.header.Values(h[0])) > 0 {
			now.header.Del(h[0])
			v.intend(headersOn401)
		}
	}
	if !numbers && !plain || plain && old.body != "" && len(now.body) > 100 || numbers && len(now.body) < 100 {
		return
	}
	names := []string{"Content-Type", "Cache-Control"}
	if numbers || command || q.Method == "HEAD" && old.status == 200 {
		names = append(names, "Refresh", "Vary", "Content-Security-Policy", "X-Content-Type-Options", "X-Frame-Options", "Referrer-Policy")
	}
	if command && strings.HasSuffix(old.header.Get("Location"), denied) == strings.HasSuffix(now.header.Get("Location"), denied) {
		names = append(names, "Location")
	}
	if a, b := old.header.Get("Www-Authenticate"), now.header.Get("Www-Authenticate"); strings.HasPrefix(a, "Basic ") && strings.HasPrefix(b, "Basic ") {
		names = append(names, "Www-Authenticate", "X-Content-Type-Options") // the statistics page sets it on its 401
	}
	for _, name := range names {
		delete(old.header, name)
		delete(now.header, name)
	}
	v.intend(ownPagesDiffer)
	old.body, now.body = "", ""
}
