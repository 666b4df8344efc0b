package lbcore

import (
	"slices"
	"strings"
	"testing"
)

func stickyOf(list []*Backend, secrets ...string) *stickyView {
	c := &StickyConfig{Cookie: "lb", SameSite: "Lax"}
	for _, s := range secrets {
		c.Secrets = append(c.Secrets, []byte(s))
	}
	for _, b := range list {
		b.sticky.Store(nil)
	}
	return newSticky(&PoolConfig{Name: "web", Sticky: c}, list)
}

const (
	oneSecret   = "the first secret"
	otherSecret = "the other secret"
)

func TestACookieIsFoundAmongOthers(t *testing.T) {
	list := named(3, nil)
	v := stickyOf(list, oneSecret)
	token := list[1].sticky.Load().tokens[0]
	for value, want := range map[string]struct {
		b       *Backend
		present bool
	}{
		"lb=" + token:                          {list[1], true},
		"a=b; lb=" + token + "; c=d":           {list[1], true},
		"lb=forged; lb=" + token:               {list[1], true},
		"lb=\"" + token + "\"":                 {list[1], true},
		"lb=" + token[:21]:                     {nil, true},
		"lb=" + token + "A":                    {nil, true},
		"lb=" + strings.ToUpper(token) + "=":   {nil, true},
		"lb=":                                  {nil, true},
		"xlb=" + token:                         {nil, false},
		"LB=" + token:                          {nil, false}, // cookies' names are case-sensitive
		"":                                     {nil, false},
		"a=\"lb=" + token + "\"; lb2=" + token: {nil, false},
	} {
		if b, present := v.find([]byte(value)); b != want.b || present != want.present {
			t.Errorf("%q: %v, %v", value, b, present)
		}
	}
}

func TestSecretsRotateAndAreNeededAndTokensDifferByPool(t *testing.T) {
	list := named(2, nil)
	old := stickyOf(list, oneSecret)
	token := list[0].sticky.Load().tokens[0]
	if !old.has(list[0]) {
		t.Error("a backend is not in its own view")
	}
	if b, _ := stickyOf(list, otherSecret, oneSecret).find([]byte("lb=" + token)); b != list[0] {
		t.Error("an old secret's cookie is not taken while that is accepted")
	}
	if b, present := stickyOf(list, otherSecret).find([]byte("lb=" + token)); b != nil || !present {
		t.Error("a cookie of an unknown secret is taken")
	}
	c := &StickyConfig{}
	if c.token([]byte(oneSecret), "web", "s1") == c.token([]byte(oneSecret), "web s1", "") {
		t.Error("two pools have the same tokens")
	}
}

func TestABackendsOwnCookieValueIsReadAndWritten(t *testing.T) {
	a, b, twin := &Backend{id: "a", cookie: "s1"}, &Backend{id: "b"}, &Backend{id: "c", cookie: "s1"}
	cfg := &PoolConfig{Name: "web", Sticky: &StickyConfig{Cookie: "lb", SameSite: "Lax", Secrets: [][]byte{[]byte(oneSecret)}}}
	v := newSticky(cfg, []*Backend{a, b, twin})
	signed := "lb=" + cfg.Sticky.token([]byte(oneSecret), "web", "a")
	for field, want := range map[string]*Backend{"lb=s1": a, "x=1; lb=s1|aVOx2|aVOx2": a, signed: a, "lb=s2": nil, "lb=": nil} {
		if got, _ := v.find([]byte(field)); got != want {
			t.Errorf("%q leads to the wrong backend", field)
		}
	}
	if line := string(a.sticky.Load().plain); !strings.HasPrefix(line, "Set-Cookie: lb=s1;") || !v.has(twin) {
		t.Errorf("the line is %q; the second backend with the value gets requests: %v", line, v.has(twin))
	}
	a.cookie = "s2"
	v = newSticky(cfg, []*Backend{a, b, twin})
	for field, want := range map[string]*Backend{"lb=s1": twin, "lb=s2": a} {
		if got, _ := v.find([]byte(field)); got != want {
			t.Errorf("after a change, %q leads to the wrong backend", field)
		}
	}
}

// FuzzCookie compares find with the plainest way to do the same.
func FuzzCookie(f *testing.F) {
	list := named(3, nil)
	v := stickyOf(list, oneSecret)
	token := list[2].sticky.Load().tokens[0]
	for _, s := range []string{"", ";", "lb", "lb=", "lb=" + token, "a=b; lb=" + token, "lb=x;lb=" + token, "lb = " + token, "=;=", "lb=\"" + token} {
		f.Add(s)
		f.Add(s + "|aVOx2|aVOx2") // with HAProxy's dates
	}
	f.Fuzz(func(t *testing.T, value string) {
		var want *Backend
		present := false
		for one := range strings.SplitSeq(value, ";") {
			name, token, _ := strings.Cut(strings.TrimLeft(one, " \t"), "=")
			if name != "lb" {
				continue
			}
			present = true
			token, _, _ = strings.Cut(token, "|")
			for _, b := range list {
				if want == nil && strings.Trim(token, " \t\"") == b.sticky.Load().tokens[0] {
					want = b
				}
			}
		}
		if b, s := v.find([]byte(value)); b != want || s != present {
			t.Errorf("%q: backend %d, %v, want %d, %v", value, slices.Index(list, b), s, slices.Index(list, want), present)
		}
	})
}

func TestTheCookieHasItsAttributes(t *testing.T) {
	for _, x := range []struct {
		c          StickyConfig
		plain, tls string
	}{
		{StickyConfig{SameSite: "Lax"}, "Path=/; HttpOnly; SameSite=Lax", "Path=/; HttpOnly; SameSite=Lax; Secure"},
		{StickyConfig{SameSite: "Unset", Secure: "never", Scripts: true}, "Path=/", "Path=/"},
		{StickyConfig{SameSite: "Unset", Secure: "always", Domain: "a.example"}, "Path=/; Domain=a.example; HttpOnly; Secure", "Path=/; Domain=a.example; HttpOnly; Secure"},
	} {
		x.c.Cookie, x.c.Secrets = "lb", [][]byte{[]byte(oneSecret)}
		got := x.c.tokensOf("web", "a", "")
		line := func(attributes string) string {
			return "Set-Cookie: lb=" + got.tokens[0] + "; " + attributes + "\r\n" + privateLine
		}
		if string(got.plain) != line(x.plain) || string(got.secure) != line(x.tls) {
			t.Errorf("%+v: %q, and over TLS %q", x.c, got.plain, got.secure)
		}
	}
}
