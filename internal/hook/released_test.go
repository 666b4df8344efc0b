package hook

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/pinned"
)

// variables returns all that a program gets for some events, in both formats.
func variables() (lines []string) {
	addr := netip.MustParseAddrPort("192.0.2.1:80")
	e := Event{
		Seq: 7, Time: time.Unix(1e9, 0).UTC(), Node: "lb1", Active: true, Pool: "web", Backend: "web1", Addr: addr,
		Members:  []Member{{Name: "web1", Role: "agent", Addr: addr, Apps: []App{{Pool: "web", Addr: addr}}, Tags: map[string]string{"zone": "a"}}},
		Shortage: &Shortage{Wanted: 3, Up: 1, Missing: 2}, Group: "default", VIPs: []netip.Addr{addr.Addr()},
		From: "backup", Reason: "handover", Peer: "lb2", Epoch: 9, UserEvent: "deploy", Payload: []byte("v1"), Sender: "lb2",
	}
	for _, name := range Names {
		lines = append(lines, "event "+name)
	}
	for _, e.Name = range []string{MemberJoin, User} {
		for _, format := range []Format{JSON, Serf} {
			in, _ := e.Input(format, Self{Name: "lb1", Tags: map[string]string{"zone": "b"}})
			if format == Serf {
				in.Env = append(in.Env, fmt.Sprintf("input %q", in.Stdin))
			}
			for _, v := range in.Env {
				lines = append(lines, fmt.Sprintf("%s, %s: %s", e.Name, format, v))
			}
		}
	}
	return lines
}

func TestReleasedEventsAndVariablesAreStillThere(t *testing.T) {
	pinned.Lines(t, "testdata/%s-variables.txt", variables())
}
