package config

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
)

// This file says beforehand which state cannot follow a change of names.

// maxPoolsBeside is how many other pools may share the servers of a pool whose manual settings are to follow a renaming. Package
// overrides has the same bound.
const maxPoolsBeside = 16

// poolOutline is what tells whether a pool is another one under a new name, and what would be lost with the old one.
type poolOutline struct {
	Name      string
	Servers   []uint32 `json:",omitempty"` // short digests of their spellings, since the keeper holds them; sorted
	OneWriter bool     `json:",omitempty"`
	Signed    bool     `json:",omitempty"` // its sticky cookies are made from the names of pool and backend
}

func outlineOf(p *Pool) poolOutline {
	o := poolOutline{Name: p.Name, OneWriter: p.Failback != ""}
	signed := len(p.Members.Backends) == 0
	for _, b := range p.Members.Backends {
		h := fnv.New32a()
		fmt.Fprintln(h, b.Addr, b.Socket, b.Host, b.Port)
		o.Servers, signed = append(o.Servers, h.Sum32()), signed || b.Cookie == ""
	}
	slices.Sort(o.Servers)
	o.Signed = signed && p.Sticky != nil
	return o
}

func (o poolOutline) lacks(server uint32) bool {
	_, has := slices.BinarySearch(o.Servers, server)
	return !has
}

// outlines finds the pools of a configuration.
type outlines struct {
	byName   map[string]poolOutline
	byServer map[uint32][]string
}

func newOutlines(pools []poolOutline) outlines {
	all := outlines{map[string]poolOutline{}, map[uint32][]string{}}
	for _, p := range pools {
		all.byName[p.Name] = p
		for _, server := range p.Servers {
			all.byServer[server] = append(all.byServer[server], p.Name)
		}
	}
	return all
}

func (all outlines) has(name string) bool { return all.byName[name].Name != "" }

// sharing returns the pools that have a server of p, or nil if they are too many to tell apart.
func (all outlines) sharing(p poolOutline) (names []string) {
	for _, server := range p.Servers {
		for _, name := range all.byServer[server] {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
			if len(names) > 1+maxPoolsBeside {
				return nil
			}
		}
	}
	return names
}

// markLosses fills in Change.Loses.
func (s *Summary) markLosses(new *Summary, changes []Change) {
	before, after := newOutlines(s.Pools), newOutlines(new.Pools)
	adds := slices.ContainsFunc(new.Pools, func(p poolOutline) bool { return !before.has(p.Name) })
	losses := map[string][]string{}
	note := func(applies bool, key, text string) {
		if applies {
			losses[key] = append(losses[key], text)
		}
	}
	for _, was := range s.Pools {
		key := "pool." + was.Name
		if is, stays := after.byName[was.Name]; stays {
			respelled := slices.ContainsFunc(was.Servers, is.lacks) && slices.ContainsFunc(is.Servers, was.lacks)
			note(was.Signed && respelled, key+".backends", "a server that is spelled anew loses the clients that stick to it")
		} else if adds {
			heirs, removed := slices.DeleteFunc(after.sharing(was), before.has), slices.DeleteFunc(before.sharing(was), after.has)
			unclear := len(heirs) != 1 || len(removed) != 1
			note(unclear, key, "no new pool clearly has its servers, so its drains, maintenance and weights may be lost")
			note(unclear && was.OneWriter, key, "its sessions may end, and another server may get the writes")
			note(was.Signed, key, "its sticky cookies are not valid in a pool of another name")
		}
	}
	for _, is := range new.Listeners {
		for _, was := range s.Listeners {
			if was.Addr != is.Addr || was.Pool == is.Pool || !before.byName[was.Pool].OneWriter {
				continue
			}
			succeeds := !after.has(was.Pool) && !before.has(is.Pool) && after.byName[is.Pool].OneWriter
			for _, key := range []string{is.Table, is.Table + ".pool"} {
				note(!succeeds, key, "the present server of pool "+was.Pool+" may keep its sessions while another one gets the new ones")
			}
		}
	}
	for i, c := range changes {
		changes[i].Loses = strings.Join(losses[c.Key], "; ")
	}
}
