package haproxy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/bcrypt"

	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
	"github.com/tandem-lb/tandem/lbcore/password"
)

// userlist is such a section: users with their passwords and groups (configuration.txt, 3.4).
type userlist struct {
	users []listed
	made  map[string]string // names of tables [auth.NAME], by their groups and realm
}

type listed struct {
	name, hash string
	groups     []string
	from       report.Position
}

// userlist reads a section. Its lines count as taken over if a frontend or backend asks for one of its passwords.
func (b *builder) userlist(sec *section) {
	l := &userlist{made: map[string]string{}}
	b.lists[sec.name] = l
	b.Record(sec.Position, report.Taken, "")
	member := map[string][]string{}
	for _, d := range sec.body {
		w := d.words
		if d.wrong != "" {
			b.Record(d.Position, report.Left, d.wrong)
			continue
		}
		switch {
		case w[0] == "group" && len(w) > 1:
			if len(w) > 3 && w[2] == "users" {
				for u := range strings.SplitSeq(w[3], ",") {
					member[u] = append(member[u], w[1])
				}
			}
			b.Record(d.Position, report.Taken, "")
		case w[0] == "user" && len(w) > 3 && (w[2] == "password" || w[2] == "insecure-password"):
			u := listed{name: w[1], hash: w[3], from: d.Position}
			if w[2] == "insecure-password" {
				b.logins = append(b.logins, [2]string{u.name, w[3]})
				hash, err := b.hash(w[3])
				if err != nil {
					b.Record(d.Position, report.Left, "this user cannot log in: "+err.Error())
					continue
				}
				u.hash = hash
			}
			if len(w) > 5 && w[4] == "groups" {
				u.groups = strings.Split(w[5], ",")
			}
			if problem := cmp.Or(password.Problem(u.hash), password.Damage(u.hash)); problem != "" || strings.Contains(u.name, ":") {
				b.Record(d.Position, report.Left, "this user cannot log in: "+problem)
				continue
			}
			l.users = append(l.users, u)
			b.Record(d.Position, report.Taken, "no imported line asks for this password")
		default:
			b.Record(d.Position, report.Left, "this user cannot log in: there is no password")
		}
	}
	for i := range l.users {
		l.users[i].groups = append(l.users[i].groups, member[l.users[i].name]...)
	}
}

func (b *builder) hash(password string) (string, error) {
	if b.Hash != nil {
		return b.Hash(password)
	}
	h, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
	return string(h), err
}

// userSetKey identifies the users whose password a condition accepts: "LIST" or "LIST GROUP GROUP…".
func userSetKey(s sample) string { return strings.Join(append([]string{s.arg}, s.patterns...), " ") }

// auth creates the table with the users for a condition.
func (b *builder) auth(who, realm string) (name string, err error) {
	words := strings.Fields(who)
	l := b.lists[words[0]]
	if l == nil {
		return "", errors.New("there is no userlist " + words[0])
	}
	if name = l.made[who+"\n"+realm]; name != "" {
		return name, nil
	}
	var users []listed
	for _, u := range l.users {
		if len(words) == 1 || slices.ContainsFunc(u.groups, func(g string) bool { return slices.Contains(words[1:], g) }) {
			users = append(users, u)
		}
	}
	if len(users) == 0 {
		return "", errors.New("userlist " + words[0] + " has no such user whose password can be imported")
	}
	is := cmp.Or(draft.Label(who), "users")
	name = is
	for n := 2; b.Has("[auth." + draft.TableKey(name) + "]"); n++ {
		name = fmt.Sprintf("%.59s-%d", is, n)
	}
	l.made[who+"\n"+realm] = name
	t := &draft.Block{Head: "[auth." + draft.TableKey(name) + "]", From: users[0].from}
	b.Blocks = slices.Insert(b.Blocks, 0, t) // at the start, since rules belong to the frontend before them
	if realm != "" {
		t.Set("realm", draft.Quote(realm), users[0].from)
	}
	for _, u := range users {
		t.Append("users", draft.Quote(u.name+":"+u.hash), u.from)
		b.recordWorst(u.from, report.Taken, "auth."+name)
	}
	return name, nil
}

// passwordStep parses http-request auth [realm TEXT] with a condition that excepts users who have shown their password.
func (b *builder) passwordStep(read reader, d directive) (s step, acls []report.Position, err error) {
	s = step{from: d.Position, action: ruleAction{auth: "?"}}
	cond, realm := d.words[2:], ""
	if len(cond) > 1 && cond[0] == "realm" {
		realm, cond = cond[1], cond[2:]
	}
	read.passwords = true
	if s, acls, err = read.step(d.Position, s.action, cond); err != nil {
		return s, nil, err
	}
	who := ""
	for i, c := range s.cond {
		except := slices.DeleteFunc(slices.Clone(c.except), func(m match) bool { return m.shown != "" })
		if len(c.except)-len(except) != 1 || slices.ContainsFunc(c.is, func(m match) bool { return m.shown != "" }) {
			return s, nil, errors.New("it also refuses authenticated users, or accepts either of two user lists")
		}
		for _, m := range c.except {
			if m.shown != "" && who != "" && who != m.shown {
				return s, nil, errors.New("it requires passwords from two user lists")
			} else if m.shown != "" {
				who = m.shown
			}
		}
		s.cond[i].except = except
	}
	if who != "" {
		s.action.auth, err = b.auth(who, realm)
	}
	return s, acls, err
}

// signedIn reports whether an earlier line has asked every request for one of the passwords that a sample tests.
func (r reader) signedIn(s sample) bool {
	if r.at == (report.Position{}) {
		return false // an allow may have ended the list before that line
	}
	asks := r
	asks.passwords = true
	for _, d := range r.index(r.body).changers {
		if d.Position == r.at {
			break
		}
		i := slices.Index(d.words, "unless")
		if d.words[0] != "http-request" || i < 2 || d.words[1] != "auth" {
			continue
		}
		all, err := asks.condition(d.words[i+1:], false)
		if err == nil && len(all) == 1 && len(all[0]) == 1 {
			if l := all[0][0]; !l.negated && len(l.any) == 1 && l.any[0].shown == userSetKey(s) {
				return true
			}
		}
	}
	return false
}
