package lbcore

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// StickyConfig makes each client return to the backend that answered it, by a cookie. The cookie has a MAC of the
// backend's ID. So clients cannot forge it, it reveals nothing about the backend, and any balancer with the same
// secret understands it without stored state. A backend can have a plain value instead: see BackendConfig.Cookie.
type StickyConfig struct {
	// Cookie is the cookie's name. It may have letters, digits, "-", "_" and "." only.
	Cookie string
	// Secrets are the keys for the MAC, of at least 16 bytes each. The first key signs new cookies. A cookie that was
	// signed with any of the keys is accepted.
	Secrets [][]byte
	// MaxAge is how long a browser keeps the cookie, in whole seconds, up to a year. 0 means until the browser
	// is closed.
	MaxAge time.Duration
	// SameSite is "Lax", "Strict", "None", or "Unset" (the default) for a cookie without this attribute. With "Lax" or
	// "Strict", browsers omit the cookie when a sign-in service sends the user back by POST, so that user may get
	// another backend.
	SameSite string
	// Secure says when the cookie has the Secure attribute: "tls" (the default) on connections with TLS, "always" or
	// "never".
	Secure string
	// Domain is the domain to whose hosts a browser sends the cookie. Empty means the host that set it.
	Domain string
	// Scripts omits the HttpOnly attribute, so that the scripts of a page can read the cookie.
	Scripts bool
}

func (c *StickyConfig) check(bad func(string, ...any)) {
	for i := range len(c.Cookie) {
		if b := c.Cookie[i]; checkFieldName(string(rune(b))) != nil && b != '.' {
			bad("cookie %q: want letters, digits, \"-\", \"_\" and \".\"", c.Cookie)
			break
		}
	}
	if c.Cookie == "" || len(c.Cookie) > 64 {
		bad("cookie name of %d bytes: want 1 to 64", len(c.Cookie))
	}
	for _, s := range c.Secrets {
		if len(s) < 16 {
			bad("a secret of %d bytes for the cookie: want at least 16", len(s))
		}
	}
	if len(c.Secrets) == 0 {
		bad("no secret for the cookie")
	}
	if c.MaxAge < 0 || c.MaxAge > 366*24*time.Hour || c.MaxAge%time.Second != 0 {
		bad("cookie max age %v: want whole seconds, up to a year", c.MaxAge)
	}
	switch c.SameSite {
	case "", "Lax", "Strict", "None", "Unset":
	default:
		bad("same site %q: want \"Lax\", \"Strict\", \"None\" or \"Unset\"", c.SameSite)
	}
	switch c.Secure {
	case "", "tls", "always", "never":
	default:
		bad("secure %q: want \"tls\", \"always\" or \"never\"", c.Secure)
	}
	if len(c.Domain) > 254 || !visible(c.Domain) || strings.Contains(c.Domain, ";") {
		bad("cookie domain %q: want a domain name", c.Domain)
	}
}

// token returns the value of the cookie.
func (c *StickyConfig) token(secret []byte, pool, id string) string {
	m := hmac.New(sha256.New, secret)
	fmt.Fprintf(m, "%d %s %s", len(pool), pool, id)
	return base64.RawURLEncoding.EncodeToString(m.Sum(nil)[:16])
}

// stickyTokens are a backend's tokens and Set-Cookie lines.
type stickyTokens struct {
	cfg    *StickyConfig
	cookie string   // BackendConfig.Cookie, the plain value that is set in place of a MAC; "" if there is none
	tokens []string // the accepted values: a MAC for each secret, and then cookie if it is set
	plain  []byte   // the Set-Cookie line for connections without TLS, followed by privateLine
	secure []byte   // like plain, for connections with TLS
}

// privateLine is sent with the cookie, unless the response is marked private already. Otherwise a shared cache would
// give one client's cookie to all its clients (RFC 9111, 3.5 and 7.3).
const privateLine = "Cache-Control: private\r\n"

func (c *StickyConfig) tokensOf(pool, id, cookie string) *stickyTokens {
	t := &stickyTokens{cfg: c, cookie: cookie}
	for _, s := range c.Secrets {
		t.tokens = append(t.tokens, c.token(s, pool, id))
	}
	if cookie != "" {
		t.tokens = append(t.tokens, cookie)
	}
	line := "Set-Cookie: " + c.Cookie + "=" + cmp.Or(cookie, t.tokens[0]) + "; Path=/"
	if c.Domain != "" {
		line += "; Domain=" + c.Domain
	}
	if !c.Scripts {
		line += "; HttpOnly"
	}
	if c.SameSite != "Unset" {
		line += "; SameSite=" + c.SameSite
	}
	if c.MaxAge > 0 {
		line += "; Max-Age=" + strconv.Itoa(int(c.MaxAge/time.Second))
	}
	t.plain, t.secure = []byte(line+"\r\n"+privateLine), []byte(line+"; Secure\r\n"+privateLine)
	switch c.Secure {
	case "always":
		t.plain = t.secure
	case "never":
		t.secure = t.plain
	}
	return t
}

// stickyView is the part of a poolView that maps cookies to backends. It is immutable.
type stickyView struct {
	name    []byte
	byToken map[string]*Backend // the value is nil if the backend gets no requests or has left: see addAbsent
}

// newSticky is called with the pool's mu held.
func newSticky(cfg *PoolConfig, avail []*Backend) *stickyView {
	if cfg.Sticky == nil {
		return nil
	}
	v := &stickyView{name: []byte(cfg.Sticky.Cookie), byToken: make(map[string]*Backend, len(avail)*len(cfg.Sticky.Secrets))}
	for _, b := range avail {
		for _, token := range b.stickyTokens(cfg).tokens {
			v.byToken[token] = cmp.Or(v.byToken[token], b)
		}
	}
	return v
}

// stickyTokens is called with the pool's mu held.
func (b *Backend) stickyTokens(cfg *PoolConfig) *stickyTokens {
	t := b.sticky.Load()
	if t == nil || t.cfg != cfg.Sticky || t.cookie != b.cookie {
		t = cfg.Sticky.tokensOf(cfg.Name, b.id, b.cookie)
		b.sticky.Store(t)
	}
	return t
}

// maxFormer bounds the backends that a pool remembers after they have left.
const maxFormer = 256

// formerBackend has left its pool, but clients may still have its cookie.
type formerBackend struct {
	id, cookie string
	tokens     *stickyTokens // nil: not made yet
}

// rememberFormer is called with p.mu held.
func (p *Pool) rememberFormer(b *Backend) {
	if b.sticky.Load() == nil {
		return
	}
	p.former = slices.DeleteFunc(p.former, func(f formerBackend) bool { return f.id == b.id })
	p.former = append(p.former[max(0, len(p.former)+1-maxFormer):], formerBackend{id: b.id, cookie: b.cookie})
}

// addAbsent adds the tokens of p's backends that get no requests or have left. A rule that splits traffic between pools
// can then still tell which pool their clients belong to. It is called with p.mu held, before v is shared. v may be
// nil.
func (v *stickyView) addAbsent(p *Pool) {
	if v == nil {
		return
	}
	add := func(t *stickyTokens) {
		for _, token := range t.tokens {
			if v.byToken[token] == nil {
				v.byToken[token] = nil
			}
		}
	}
	for _, b := range p.backends {
		add(b.stickyTokens(p.cfg))
	}
	for i := range p.former {
		f := &p.former[i]
		if f.tokens == nil || f.tokens.cfg != p.cfg.Sticky {
			f.tokens = p.cfg.Sticky.tokensOf(p.name, f.id, f.cookie)
		}
		add(f.tokens)
	}
}

// has reports whether b gets requests.
func (v *stickyView) has(b *Backend) bool {
	t := b.sticky.Load()
	return t != nil && v.byToken[t.tokens[0]] == b
}

// find returns the backend that the sticky cookie names, or nil. value is the value of a Cookie header. present reports
// whether that header has the sticky cookie at all.
func (v *stickyView) find(value []byte) (b *Backend, present bool) {
	for token := range v.tokensIn(value) {
		present = true
		if b := v.byToken[string(token)]; b != nil {
			return b, true
		}
	}
	return nil, present
}

// issued reports whether the value of a Cookie field has a cookie of this pool, whatever has become of its backend.
func (v *stickyView) issued(value []byte) bool {
	for token := range v.tokensIn(value) {
		if _, known := v.byToken[string(token)]; known {
			return true
		}
	}
	return false
}

// tokensIn yields the values of our cookie in the value of a Cookie field.
func (v *stickyView) tokensIn(value []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for rest := value; len(rest) > 0; {
			var one []byte
			one, rest, _ = bytes.Cut(rest, []byte{';'})
			name, token, _ := bytes.Cut(bytes.TrimLeft(one, " \t"), []byte{'='})
			token, _, _ = bytes.Cut(token, []byte{'|'}) // HAProxy appends dates for maxidle and maxlife
			if bytes.Equal(name, v.name) && !yield(bytes.Trim(token, " \t\"")) {
				return
			}
		}
	}
}

// stickyCounts counts the outcomes of sticky routing on one loop. Only that loop writes it.
type stickyCounts struct{ kept, lost, absent atomic.Uint64 }
