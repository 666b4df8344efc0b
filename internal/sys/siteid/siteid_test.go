package siteid

import (
	"bytes"
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func addrs(list string) (all []netip.Addr) {
	for text := range strings.FieldsSeq(list) {
		all = append(all, netip.MustParseAddr(text))
	}
	return all
}

func id(self, vips, join, peers string) ID {
	return New(addrs(self)[0], addrs(vips), strings.Fields(join), addrs(peers))
}

func many(from int) (list string) {
	for i := range 64 {
		list += fmt.Sprintf("::%x ", from+i)
	}
	return list
}

func TestWhoBelongsTogether(t *testing.T) {
	for _, c := range []struct {
		what string
		a, b ID
		want bool
	}{
		{"a pair by multicast", id("::1", "::42", "", ""), id("::2", "::42", "", ""), true},
		{"one VIP more", id("::1", "::42", "", ""), id("::2", "::43 ::42", "", ""), true},
		{"a new VIP", id("::1", "::42", "::1 ::2", ""), id("::2", "::43", "::1 ::2", ""), true},
		{"a new VIP, and only one has a list", id("::1", "::42", "", ""), id("::2", "::43", "[0::1]:7000", ""), true},
		{"a new VIP, and names", id("::1", "::42", "LB1.example.", ""), id("::2", "::43", "lb1.example:7946", ""), true},
		{"a new VIP, and each names the other", id("::1", "::42", "lb2", "::2"), id("::2", "::43", "lb1", ""), true},
		{"a new VIP, by multicast", id("::1", "::42", "", "::2"), id("::2", "::43", "", ""), true},
		{"no VIP", id("::1", "", "", ""), id("::2", "::43", "", ""), true},
		{"the most VIPs", id("::1", many(100), "", ""), id("::2", many(101), "", ""), true},
		{"the longest lists", id("::1", many(100), many(1), ""), id("::2", many(200), many(2), ""), true},
		{"a copy", id("::1", "::42", "::1 ::2", "::2"), id("::3", "::43", "::3 ::4", ""), false},
		{"a copy that has first run unchanged", id("::1", "::42", "::1 ::2", "::2 ::3"), id("::3", "::43", "::3", ""), false},
		{"a copy, by multicast", id("::1", "::42", "", "::2"), id("::3", "::43", "", ""), false},
	} {
		b, err := Parse(c.b.Append(nil))
		if err != nil || c.a.Matches(b) != c.want || b.Matches(c.a) != c.want {
			t.Errorf("%s: want %v (%v)", c.what, c.want, err)
		}
	}
}

func TestAnUnchangedCloneIsNoBridge(t *testing.T) {
	lb1, lb2 := id("::1", "::42", "::1 ::2", ""), id("::2", "::42", "::1 ::2", "")
	changed, unchanged := id("::3", "::43", "::3 ::4", ""), id("::4", "::42", "::1 ::2", "")
	if !Apart([]ID{changed}, []ID{lb1, unchanged}) {
		t.Error("the copy joins the original through the unchanged clone")
	}
	if Apart([]ID{lb2}, []ID{changed, lb1}) {
		t.Error("a balancer is kept from its partner by a copy that has got in")
	}
}

func TestWhichSiteAnAgentIsMeantFor(t *testing.T) {
	ours, theirs := []ID{id("::3", "::42", "::3 ::4", "")}, []ID{id("::1", "::43", "::1", "")}
	for join, want := range map[string]bool{"::43": true, "::42 ::43": true, "::1": true, "::1 ::2 ::42": false, "::42": false} {
		if got := Wanted(strings.Fields(join), ours, theirs); got != want {
			t.Errorf("with %s: %v", join, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(id("::1", "::42", "::2", "").Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if id, err := Parse(b); err == nil && !bytes.Equal(id.Append(nil), b) {
			t.Errorf("%x is read as %v", b, id)
		}
	})
}
