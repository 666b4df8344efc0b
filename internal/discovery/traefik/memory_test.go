package traefik

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
)

// onHost returns the container app as the agent of a host sends it, beside the settings s.
func onHost(t *testing.T, host string, s *Static, ignores bool) []Container {
	t.Helper()
	c := container("app", "r.a.rule=Host('a.x')\nm.gate.basicauth.users="+ann)
	doc := c.Document
	doc.Host, doc.Static, doc.IgnoresStatic = host, s.For(c.Labels), ignores
	data, err := doc.Encode()
	if err == nil {
		c.Definition, err = Decode(data)
	}
	if err != nil {
		t.Fatal(err)
	}
	return []Container{c}
}

func staticOf(name, command string) *Static {
	return ReadStatic(name, strings.Fields(command), nil, true, false)
}

func TestEachRestrictionOutlivesItsContainerUntilItIsLifted(t *testing.T) {
	routes := func(containers []Container) any { return Translate(defaults, frontends(), containers).Frontends }
	open := routes(onHost(t, "h", nil, false))
	for _, command := range []string{
		"--entrypoints.web.http.middlewares=gate", "--entrypoints.web.http.tls.options=mtls@file", "--entrypoints.web.address=127.0.0.1:80",
		"--entrypoints.web.http.redirections.entrypoint.to=websecure", "--entrypoints.inside.asdefault", "--entrypoints.websecure.http.tls",
		"--providers.docker.exposedbydefault=false", "--providers.docker.constraints=Label(`zone`,`public`)",
	} {
		seen := Memory{}
		restricted := routes(seen.Complete(onHost(t, "h", staticOf("proxy", command), false)))
		if reflect.DeepEqual(restricted, open) {
			t.Fatalf("%s restricts nothing", command)
		}
		for _, c := range []struct {
			when string
			now  []Container
			want any
		}{
			{"its container is gone", onHost(t, "h", nil, false), restricted},
			{"another container is left", onHost(t, "h", staticOf("other", "--providers.docker"), false), restricted},
			{"the app is on another host", onHost(t, "elsewhere", nil, false), open},
			{"its container is made anew without it", onHost(t, "h", staticOf("proxy", "--providers.docker"), false), open},
			{"the agent ignores Traefik", onHost(t, "h", nil, true), open},
		} {
			m, err := DecodeMemory(seen.Encode())
			if err != nil {
				t.Fatal(err)
			}
			if got := routes(m.Complete(c.now)); !reflect.DeepEqual(got, c.want) {
				t.Errorf("%s, when %s:\n got %+v\nwant %+v", command, c.when, got, c.want)
			}
			if c.now[0].Host == "h" && !reflect.DeepEqual(routes(m.Complete(onHost(t, "h", nil, false))), c.want) {
				t.Errorf("%s, when %s: that does not last", command, c.when)
			}
		}
	}
}

func TestSettingsThatCannotBeReadReplaceNothing(t *testing.T) {
	m, unread := Memory{}, staticOf("proxy", "--configfile=/traefik.yml")
	m.Remember("h", staticOf("proxy", "--providers.docker.exposedbydefault=false"))
	m.Remember("h", unread)
	if s := m.Recall("h", unread); s == nil || !s.Hides {
		t.Errorf("%+v is left", s)
	}
}

func TestAFullMemoryJoinsOldSettings(t *testing.T) {
	m := Memory{}
	for i := range 3 * maxRemembered {
		m.Remember("h", staticOf(fmt.Sprint("proxy", i), fmt.Sprint("--entrypoints.web.http.middlewares=gate", i)))
	}
	if got := m.Recall("h", nil).Entrypoints[0].Middlewares; len(m["h"]) != maxRemembered || len(got) != 3*maxRemembered {
		t.Errorf("%d containers have the middlewares %v", len(m["h"]), got)
	}
}

func TestAStoredMemoryOfFormat1Opens(t *testing.T) {
	data, err := os.ReadFile("testdata/memory-1.json")
	if err != nil {
		t.Fatal(err)
	}
	want := Memory{"h": {{
		From: "proxy", Hides: true, Constraints: "Label(`a`,`b`)",
		Entrypoints: []Entrypoint{{Name: "web", Port: "80", Bound: "::1", Middlewares: []string{"gate"}, TLS: true, TLSOptions: "mtls", Redirects: true, Default: true}},
	}}}
	if got, err := DecodeMemory(data); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range []string{"", string(data[:len(data)/2]), `{"version":2}`} {
		if _, err := DecodeMemory([]byte(bad)); err == nil {
			t.Errorf("%q is read", bad)
		}
	}
}
