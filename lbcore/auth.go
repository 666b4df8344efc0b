package lbcore

import (
	"maps"
	"strconv"
	"strings"
	"unicode"

	"github.com/tandem-lb/tandem/lbcore/internal/http1"
	"github.com/tandem-lb/tandem/lbcore/password"
)

// Auth protects the requests that match a rule (route.Rule.Auth). They must have the name and password of one
// of its users (RFC 7617). Others are answered with 401.
type Auth struct {
	Name  string
	Realm string            // the realm that clients see; if empty, Name is used
	Users map[string]string // password hashes by user name, in a format that package password knows
}

// maxUsers is the largest number of users in one Auth.
const maxUsers = 10_000

// userList is an Auth in the form that requests need. It is immutable.
type userList struct {
	users *password.Users
	// names maps each user name to a form that is safe in a header. Requests refer to these strings, and so need not
	// allocate a copy of the name.
	names     map[string]string
	challenge string // the value of WWW-Authenticate in a 401 response
}

func newUserList(a *Auth) (*userList, error) {
	k := &userList{users: password.NewUsers(maps.All(a.Users)), names: make(map[string]string, len(a.Users))}
	for name := range a.Users {
		k.names[name] = name
		if strings.ContainsFunc(name, unicode.IsControl) {
			k.names[name] = strconv.Quote(name)
		}
	}
	realm := a.Realm
	if realm == "" {
		realm = a.Name
	}
	k.challenge = `Basic realm="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(realm) + `", charset="UTF-8"`
	_, err := http1.NewFields([][2]string{{"WWW-Authenticate", k.challenge}})
	return k, err
}

func (c *FrontendConfig) checkAuth(bad func(string, ...any)) {
	known := map[string]bool{}
	for i := range c.Auth {
		a := &c.Auth[i]
		if a.Name == "" || known[a.Name] || len(a.Users) == 0 || len(a.Users) > maxUsers {
			bad("user list %q: want a unique name, and 1 to %d users", a.Name, maxUsers)
		}
		known[a.Name] = true
		for name, hash := range a.Users {
			if strings.Contains(name, ":") {
				bad("user %q: want a name without a colon", name)
			} else if p := password.Problem(hash); p != "" {
				bad("password of %s: %s", strconv.Quote(name), p)
			}
		}
		if _, err := newUserList(a); err != nil {
			bad("users %q: %v", a.Name, err)
		}
	}
	for i := range c.Rules {
		if r := &c.Rules[i]; r.Auth != "" && !known[r.Auth] {
			bad("rule %q: there is no user list %q", r.Name, r.Auth)
		}
	}
}
