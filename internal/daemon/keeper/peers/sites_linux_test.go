package peers

import (
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election"
	"github.com/tandem-lb/tandem/internal/sys/siteid"
)

func numbered(numbers ...byte) (all []netip.Addr) {
	for _, n := range numbers {
		all = append(all, netip.AddrFrom4([4]byte{10, 0, 0, n}))
	}
	return all
}

func introductionOf(vips ...byte) *introduction {
	addrs := numbered(vips...)
	in := &introduction{ID: ID{"lb2", 7}, asks: true, addr: numbered(200)[0], vip: addrs[0]}
	in.site = siteid.New(in.addr, addrs, nil, addrs)
	for _, vip := range addrs {
		in.vips = append(in.vips, groupVIP{hashText("web"), hashText(vip.String())})
	}
	return in
}

func TestTheLargestIntroductionFitsAndNeedsTheKey(t *testing.T) {
	var vips []byte
	for n := range byte(64) {
		vips = append(vips, n)
	}
	in := introductionOf(vips...)
	in.Node = strings.Repeat("n", election.MaxNameLen)
	b := in.seal([]byte("new"))
	if got, err := openIntroduction(b, [][]byte{[]byte("old"), []byte("new")}); !reflect.DeepEqual(got, in) || len(b) > election.MaxDatagram {
		t.Errorf("%d bytes are read as %+v, %v", len(b), got, err)
	}
	if _, err := openIntroduction(in.seal(nil), [][]byte{[]byte("old")}); !errors.Is(err, election.ErrTag) {
		t.Errorf("without the key: %v", err)
	}
}

func TestOverlapOfVIPs(t *testing.T) {
	for _, c := range []struct {
		group string
		own   []netip.Addr
		want  Overlap
	}{
		{"web", numbered(1, 2), SomeVIPs},
		{"web", numbered(1, 2, 3), SomeVIPs},
		{"web", numbered(1, 3), SomeVIPs},
		{"web", numbered(1), MoreVIPs},
		{"web", numbered(3), NoVIPs},
		{"mail", numbered(1, 2), NoVIPs},
	} {
		if got := introductionOf(1, 2).overlap(c.group, c.own); got != c.want {
			t.Errorf("%s with %v: %d, want %d", c.group, c.own, got, c.want)
		}
	}
}

func TestAReplayedIntroductionSplitsNoPair(t *testing.T) {
	all, now := roster{}, time.Now()
	for i, step := range []struct {
		sameSite   bool
		foreigners int
	}{{false, 1}, {true, 0}, {false, 0}} {
		all.heard(7, now).introduced(introductionOf(1), step.sameSite, nil)
		if got := all.foreigners(now, time.Second); len(got) != step.foreigners {
			t.Errorf("step %d: %v", i, got)
		}
	}
}

func TestTheRosterAndItsRequestsAreBounded(t *testing.T) {
	all, now, asked := roster{}, time.Now(), 0
	for boot := range uint64(3000) { // five minutes of an older release, beside runs that come and go
		now = now.Add(100 * time.Millisecond)
		all.heard(boot+2, now)
		if all.heard(1, now).ask(now) {
			asked++
		}
	}
	if len(all) > 2*Max || asked < 20 || asked > 60 {
		t.Errorf("%d runs are kept, and one was asked %d times", len(all), asked)
	}
}

func FuzzIntroduction(f *testing.F) {
	sealed := introductionOf(1, 2).seal(nil)
	f.Add(sealed[:len(sealed)-introductionTag])
	f.Fuzz(func(t *testing.T, b []byte) {
		in, err := openIntroduction(append(b[:len(b):len(b)], introductionMAC(nil, b)...), nil)
		if err != nil {
			return
		}
		if again, err := openIntroduction(in.seal(nil), nil); !reflect.DeepEqual(again, in) {
			t.Errorf("%+v becomes %+v, %v", in, again, err)
		}
	})
}
