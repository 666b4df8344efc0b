package display

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

// watchInterval is how often a balancer is asked for changes.
const watchInterval = 250 * time.Millisecond

// Members prints the members as one balancer sees them, and the apps that are in no pool.
func Members(ctx context.Context, w io.Writer, client *api.Client, node string, asJSON bool) error {
	m, err := client.Members(ctx, node)
	if err != nil {
		return err
	}
	if asJSON {
		return JSON(w, m)
	}
	if node != "" {
		fmt.Fprintf(w, "As %s sees them, asked just now:\n\n", node)
	}
	c, err := client.Cluster(ctx)
	if err != nil {
		return err
	}
	if err := printMembers(w, m, time.Now()); err != nil {
		return err
	}
	if v, err := pick(c, node); err == nil { // otherwise its pools are not known
		return printOutside(w, v.Status.Outside)
	}
	return nil
}

// WatchMembers prints changes until ctx ends, which is not an error. It is an error if the balancer no longer answers.
func WatchMembers(ctx context.Context, w io.Writer, client *api.Client, node string, asJSON bool) error {
	var before []status.Member
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		now, err := client.Members(ctx, node)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		for _, c := range changes(before, now) {
			if err := c.print(w, asJSON); err != nil {
				return err
			}
		}
		before = now
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// MemberChange is one line of members --watch.
type MemberChange struct {
	At     time.Time     `json:"at"`
	Change string        `json:"change"` // alive, suspect, failed or left; update; or forgotten
	Member status.Member `json:"member"`
}

// changes compares two lists that are sorted by name. For a new member it reports a change to its state.
func changes(before, now []status.Member) []MemberChange {
	old := make(map[string]status.Member, len(before))
	for _, m := range before {
		old[m.Name] = m
	}
	var all []MemberChange
	at := time.Now()
	for _, m := range now {
		was, known := old[m.Name]
		delete(old, m.Name)
		switch {
		case !known || was.State != m.State:
			all = append(all, MemberChange{at, string(m.State), m})
		case !reflect.DeepEqual(was, m):
			all = append(all, MemberChange{at, "update", m})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		all = append(all, MemberChange{at, "forgotten", old[name]})
	}
	return all
}

func (c MemberChange) print(w io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(c)
	}
	m := c.Member
	words := []string{c.At.Format("15:04:05.000"), State(color.To(w), c.Change), m.Name, m.Role, m.Addr.String()}
	for _, a := range m.Apps {
		words = append(words, "pool", a.Pool, "app", appOf(a))
	}
	if t := tagsOf(m); t != "" {
		words = append(words, t)
	}
	_, err := fmt.Fprintln(w, strings.Join(words, " "))
	return err
}

func printMembers(w io.Writer, members []status.Member, now time.Time) error {
	t := newTable(w, "MEMBER", "ROLE", "STATE", "ADDRESS", "POOL", "APP", "SINCE", "TAGS", "VERSION")
	for _, m := range members {
		var pools, apps []string
		for _, a := range m.Apps {
			pools, apps = append(pools, a.Pool), append(apps, appOf(a))
		}
		t.row(m.Name, m.Role, State(t.ink, m.State), m.Addr.String(), strings.Join(pools, ","), strings.Join(apps, ","), ago(now, m.Since), tagsOf(m), m.Version)
	}
	return t.flush()
}

// appOf says where an app listens, and whether it drains.
func appOf(a status.App) string {
	switch {
	case !a.Addr.IsValid():
		return "none"
	case a.Drain:
		return a.Addr.String() + " (drain)"
	}
	return a.Addr.String()
}

// tagsOf writes a member's tags in the form that the agent's flag has.
func tagsOf(m status.Member) string {
	var all []string
	for _, k := range slices.Sorted(maps.Keys(m.Tags)) {
		all = append(all, k+"="+m.Tags[k])
	}
	return strings.Join(all, ",")
}
