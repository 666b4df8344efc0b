package config

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/certchain"
)

// A credential that was withdrawn must not work again because an older configuration returns.

const adminTokenKey = "control.admin_token_file"

// WithoutWithdrawn returns the bundle with the admin tokens and the clients' authorities and revocation lists that
// present has, and the names of those files. A file goes back only if that admits fewer clients. Credentials in the
// text cannot be carried over, so readmitted describes those that would still work again. Both bundles belong at
// home.
func (b *Bundle) WithoutWithdrawn(present *Bundle, home string) (_ *Bundle, kept, readmitted []string, err error) {
	old, err := b.Parse(home)
	if err != nil {
		return nil, nil, nil, err
	}
	now, err := present.Parse(home)
	if err != nil {
		return nil, nil, nil, err
	}
	next := b.clone()
	keep := func(oldKey, presentKey string) {
		name, f := old.settings.fileOf(oldKey), present.Files[now.settings.fileOf(presentKey)]
		if !bytes.Equal(next.Files[name].Data, f.Data) {
			next.Files[name], kept = f, append(kept, name)
		}
	}

	switch was, is := old.Control.AdminTokens, now.Control.AdminTokens; {
	case !hasOthers(was, is, bytes.Equal):
	case len(is) == 0:
		readmitted = append(readmitted, "the admin token")
	default:
		keep(adminTokenKey, adminTokenKey)
	}

	former := Summary{Chains: clientAuthoritiesOf(old)}
	for _, set := range clientAuthoritiesOf(now) {
		is, counterpart := set.Files[0].PEM, former.counterpart(set)
		switch was := counterpart.file("").PEM; {
		case was == nil:
			if old.listensAt(set.Listen) && certchain.Unrevoked(is, nil) > 0 {
				readmitted = append(readmitted,
					"the clients whose certificates "+now.settings.fileOf(set.Key)+" revokes")
			}
		case admitsOthers(was, is) || !admitsOthers(is, was): // a list that was only refreshed stays, too
			keep(counterpart.Key, set.Key)
		}
	}
	return next, kept, append(readmitted, withdrawnUsers(old, now)...), nil
}

// hasOthers reports whether a has an element that b lacks.
func hasOthers[T any](a, b []T, equal func(T, T) bool) bool {
	return slices.ContainsFunc(a, func(x T) bool {
		return !slices.ContainsFunc(b, func(y T) bool { return equal(x, y) })
	})
}

// admitsOthers reports whether the authorities and revocation lists in a admit a client that those in b refuse.
func admitsOthers(a, b []byte) bool {
	return hasOthers(certchain.Parse(a), certchain.Parse(b), (*x509.Certificate).Equal) || certchain.Unrevoked(b, a) > 0
}

func (c *Config) listensAt(listen string) bool {
	return slices.ContainsFunc(c.Frontends, func(f settings.Frontend) bool { return f.Listen == listen })
}

// withdrawnUsers describes the passwords of old that the same list of users no longer has in now.
func withdrawnUsers(old, now *Config) (all []string) {
	former, present := old.userLists(), now.userLists()
	for _, list := range slices.Sorted(maps.Keys(former)) {
		users, stays := present[list]
		if !stays {
			continue
		}
		kept, names := map[settings.User]bool{}, []string(nil)
		for _, u := range users {
			kept[u] = true
		}
		for _, u := range former[list] {
			if !kept[u] {
				names = append(names, u.Name)
			}
		}
		if more := len(names) - maxDetailed; more > 0 {
			names = append(names[:maxDetailed], fmt.Sprint(more, " more"))
		}
		if names != nil {
			all = append(all, fmt.Sprintf("the former password of %s in %s", strings.Join(names, ", "), list))
		}
	}
	return all
}

// userLists returns the lists of users that protect something, by their keys.
func (c *Config) userLists() map[string][]settings.User {
	lists := map[string][]settings.User{"stats.admins": c.Stats.Admins}
	if len(c.Stats.Users) > 0 {
		lists["stats.users"] = c.Stats.Users
	}
	for _, f := range c.Frontends {
		for _, a := range f.Auth {
			if a.Name != settings.StatsPool {
				lists["auth."+a.Name] = a.Users
			}
		}
	}
	return lists
}
