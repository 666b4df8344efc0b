package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"github.com/tandem-lb/tandem/lbcore/password"
	"github.com/tandem-lb/tandem/lbcore/route"
)

// A slip is a value with which the balancer could run, but which would let in clients that its author meant to keep out,
// or the other way round. It is an error like any other, except in a version that 'tandem apply' has stored: a balancer
// must still start with such a version, and roll back to it. There it is a warning, and the value keeps its effect.

func (r *report) slip(at position, msg, remedy string) {
	r.slips = append(r.slips, at.error(msg, remedy))
}

// Slips returns, as [Errors], what [Load] and [Bundle.Parse] have accepted only because the configuration is a stored
// version. It returns nil if there is nothing of that kind.
func (c *Config) Slips() error {
	if len(c.slips) == 0 {
		return nil
	}
	return c.slips
}

// refuseNewSlips returns the slips of a configuration, unless a version that is stored for the one at home has the same
// text and sites. Other files do not count, so that a renewed certificate changes nothing.
func (c *Config) refuseNewSlips(home string, b *Bundle) error {
	if len(c.slips) == 0 {
		return nil
	}
	versions, _ := os.ReadDir(VersionsDir(home)) // without them, nothing is stored
	for _, v := range versions {
		var stored Bundle
		data, err := os.ReadFile(filepath.Join(VersionsDir(home), v.Name()))
		if err == nil && json.Unmarshal(data, &stored) == nil && stored.TextSum() == b.TextSum() {
			return nil
		}
	}
	return c.slips
}

// VersionsDir returns the directory in which 'tandem apply' stores each version of the configuration at path, as a [Bundle].
func VersionsDir(path string) string { return filepath.Join(AppliedDir(path), "versions") }

// findSlips looks at all keys that protect something. It follows the other checks.
func (c *checker) findSlips(raw *rawConfig) {
	const agents = "list the networks of the agents, or leave the key out"
	c.emptyLists("lets agents of every network announce apps", agents, raw.Labels.Allow)
	for _, name := range slices.Sorted(maps.Keys(raw.Pool)) {
		p := raw.Pool[name]
		c.emptyLists("lets agents of every network join", agents, p.listOf(&p.Members.Allow))
	}
	for i := range c.cfg.Pools {
		c.closedPool(raw.Pool[c.cfg.Pools[i].Name], &c.cfg.Pools[i].Members)
	}
	c.emptyLists("shows the statistics to everybody", "list the users, or leave the key out if no password is wanted", raw.Stats.Users)
	c.hashSlips(raw.Stats.Users)
	c.hashSlips(raw.Stats.Admins)
	for _, name := range slices.Sorted(maps.Keys(raw.Auth)) {
		c.hashSlips(raw.Auth[name].Users)
	}
	for i, f := range raw.Frontend {
		c.frontendSlips(f, &c.cfg.Frontends[i])
	}
}

// closedPool reports a pool that has a key for its agents, but takes none, because it lists servers and has no allow.
func (r *report) closedPool(raw *rawPool, pool *settings.Members) {
	listsServers := slices.ContainsFunc(pool.Backends, func(b settings.StaticBackend) bool { return !b.Backup })
	if !listsServers || raw.listOf(&raw.Members.Allow).Set {
		return
	}
	for _, l := range []list{raw.AllowTags, raw.BackupTags, raw.listOf(&raw.Members.SpeakFor)} {
		if len(l.V) > 0 {
			r.slip(l.At, l.key+" is for agents, but a pool that lists its servers takes no agent without allow",
				`list the networks of the agents, as in allow = ["10.0.0.0/8"]; if the pool has no agents, leave `+l.key+" out")
			return
		}
	}
}

const refuseAll = `list the networks; to refuse all clients, write deny = ["0.0.0.0/0", "::/0"]; to admit all, leave the key out`

func (c *checker) frontendSlips(raw *rawFrontend, f *settings.Frontend) {
	c.emptyLists("lets every client in", refuseAll, raw.listOf(&raw.Allow), raw.AllowFiles)
	c.emptyLists("lets every client connect", refuseAll, raw.listOf(&raw.ConnectFrom), raw.ConnectFromFiles)
	for _, t := range raw.TLS.listOf(&raw.TLS.ClientCertHosts).V {
		if msg, remedy := route.HostSlip(t.V); msg != "" {
			c.slip(t.At, "client_certificate_hosts: "+msg, remedy)
		}
	}
	for i, r := range raw.Rule {
		c.entrySlips(&r.rawEntry, &r.Rule)
		for _, p := range f.Rules[i].Slips(f.RawPaths) {
			c.slip(positionOf(r, r.Key, p), p.Key+": "+p.Msg, p.Remedy)
		}
	}
	isUser := func(name string) bool {
		return slices.ContainsFunc(f.Auth, func(a settings.Auth) bool {
			return slices.ContainsFunc(a.Users, func(u settings.User) bool { return u.Name == name })
		})
	}
	for i, r := range raw.Filter {
		c.entrySlips(&r.rawEntry, &r.Rule)
		c.emptyLists("lets every client in", refuseAll, r.listOf(&r.Allow), r.AllowFiles)
		c.emptyLists(fitsAll, listOrLeaveOut, r.listOf(&r.Users))
		c.emptyLists(fitsAll, listOrLeaveOut, r.listOf(&r.Pools))
		c.emptyLists("allows every method", listOrLeaveOut, r.listOf(&r.AllowMethods))
		c.emptyLists("allows every header", listOrLeaveOut, r.listOf(&r.AllowHeaders))
		for _, p := range f.Filters[i].Slips(isUser) {
			c.slip(positionOf(r, r.Key, p), p.Key+": "+p.Msg, p.Remedy)
		}
	}
}

const (
	fitsAll        = "fits every request"
	listOrLeaveOut = "list the values, or leave the key out if that is meant"
)

// entrySlips finds the conditions of a rule or filter that have lost their values.
func (r *report) entrySlips(raw *rawEntry, rule *route.Rule) {
	r.emptyLists(fitsAll, listOrLeaveOut, raw.listOf(&rule.Sources), raw.SourceFiles)
	for _, field := range []any{
		&rule.Methods, &rule.Headers, &rule.HeaderRegex, &rule.QueryRegex, &rule.Subjects, &rule.Issuers, &rule.SANs, &rule.Fingerprints,
	} {
		r.emptyLists(fitsAll, listOrLeaveOut, raw.listOf(field))
	}
	if rule.HostRegex == "" {
		r.emptyLists(fitsAll, listOrLeaveOut, raw.listOf(&rule.Hosts))
	}
	if rule.Regex == "" {
		r.emptyLists(fitsAll, listOrLeaveOut, raw.listOf(&rule.Paths), raw.listOf(&rule.Prefixes))
	}
	for _, t := range slices.Concat(raw.listOf(&rule.Headers).V, raw.listOf(&rule.NotHeaders).V) {
		if name, value, hasColon := strings.Cut(t.V, ":"); hasColon && textfile.Trim(value) == "" {
			r.slip(t.At, fmt.Sprintf("the value of %s is missing, so any value would fit", name), fmt.Sprintf("add the value, or write %q if any value is meant", name))
		}
	}
}

// emptyLists reports keys that add up to one list, if one of them is given and all are empty. effect says what that does.
func (r *report) emptyLists(effect, remedy string, lists ...list) {
	if slices.ContainsFunc(lists, func(l list) bool { return l.Bad || len(l.V) > 0 }) {
		return
	}
	if i := slices.IndexFunc(lists, func(l list) bool { return l.Set }); i >= 0 {
		r.slip(lists[i].At, fmt.Sprintf("an empty %s %s", lists[i].key, effect), remedy)
	}
}

// hashSlips finds the users whose hash no password fits.
func (r *report) hashSlips(users list) {
	for _, t := range users.V {
		name, hash, _ := strings.Cut(t.V, ":")
		hash, _, _ = strings.Cut(hash, ":")
		if hash = textfile.Trim(hash); password.Problem(hash) != "" {
			continue // it has been reported
		}
		if damage := password.Damage(hash); damage != "" {
			t.At.secret = true // the error must not show the hash
			r.slip(t.At, fmt.Sprintf("no password fits the hash of %s: %s", textfile.Trim(name), damage),
				"copy the whole hash again, with one user in each item, or make a new one by: htpasswd -nB NAME")
		}
	}
}

func inFileOrder(all Errors) Errors {
	slices.SortStableFunc(all, func(a, b *Error) int {
		if a.Line > 0 && b.Line > 0 && a.File != b.File {
			return cmp.Compare(a.File, b.File)
		}
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Col, b.Col))
	})
	return slices.CompactFunc(all, func(a, b *Error) bool { return *a == *b }) // two frontends may include one site
}
