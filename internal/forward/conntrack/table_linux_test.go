package conntrack_test

import (
	"errors"
	"net/netip"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/forward/conntrack"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/labtest"
)

func TestMain(m *testing.M) { os.Exit(lab.TestMain(m)) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onHost opens two tables on a new host, and the events of the first.
func onHost(t *testing.T) (h *lab.Host, own, other *conntrack.Table, events *conntrack.Events) {
	t.Helper()
	labtest.Need(t)
	l, err := lab.New(lab.Config{})
	check(t, err)
	t.Cleanup(func() { l.Close() })
	h, err = l.Host("lb", netip.MustParsePrefix("192.0.2.1/24"))
	check(t, err)
	check(t, h.Do(func() (err error) { own, err = conntrack.Open(); return err }))
	check(t, h.Do(func() (err error) { other, err = conntrack.Open(); return err }))
	check(t, h.Do(func() (err error) { events, err = own.Events(); return err }))
	t.Cleanup(func() { own.Close(); other.Close(); events.Close() })
	return h, own, other, events
}

func entry(udp bool, client, service, backend, source string) conntrack.Entry {
	at := netip.MustParseAddrPort
	e := conntrack.Entry{UDP: udp, Client: at(client), Service: at(service), Backend: at(backend), Source: at(source), Assured: true, Timeout: time.Hour}
	if !udp {
		e.State, e.Liberal = conntrack.Established, true
	}
	return e
}

var examples = map[string]conntrack.Entry{
	"TCP":             entry(false, "198.51.100.1:4000", "192.0.2.42:5432", "10.0.0.1:6432", "192.0.2.42:1025"),
	"UDP":             entry(true, "198.51.100.1:4000", "192.0.2.42:53", "10.0.0.1:5353", "10.0.0.42:4000"),
	"IPv6":            entry(false, "[2001:db8::1]:4000", "[fd42::42]:22", "[fd43::1]:2222", "[fd43::42]:4001"),
	"the same source": entry(false, "198.51.100.1:4000", "192.0.2.42:80", "10.0.0.1:80", "198.51.100.1:4000"),
}

// same compares two entries, of which the first has had some time to expire.
func same(got, want conntrack.Entry) bool {
	late := want.Timeout - got.Timeout
	got.Timeout = want.Timeout
	return got == want && late >= 0 && late < time.Minute
}

func TestAnEntryIsCreatedUpdatedAndDeleted(t *testing.T) {
	_, table, _, _ := onHost(t)
	for name, e := range examples {
		check(t, table.Create(e))
		if got, err := table.Get(e.Flow); err != nil || !same(got, e) {
			t.Errorf("%s: created %+v, got %+v, %v", name, e, got, err)
		}
		rival := e
		rival.Client = netip.AddrPortFrom(e.Client.Addr(), 9)
		if again, clash := table.Create(e), table.Create(rival); !errors.Is(again, conntrack.ErrExists) || !errors.Is(clash, conntrack.ErrExists) {
			t.Errorf("%s: the same client again: %v; another with the same source: %v", name, again, clash)
		}
		if e.Timeout = 2 * time.Hour; !e.UDP {
			e.State = conntrack.FinWait
		}
		check(t, table.Update(e))
		check(t, table.SetLiberal(e.Flow))
		if got, err := table.Get(e.Flow); err != nil || !same(got, e) {
			t.Errorf("%s: updated to %+v, got %+v, %v", name, e, got, err)
		}
		check(t, table.Delete(conntrack.Flow{UDP: e.UDP, Client: e.Backend, Service: e.Source})) // the backend's packets find it, too
		check(t, table.Delete(e.Flow))
		if _, err := table.Get(e.Flow); !errors.Is(err, conntrack.ErrNotFound) || !errors.Is(table.Update(e), conntrack.ErrNotFound) {
			t.Errorf("%s: after its deletion: %v", name, err)
		}
	}
}

func numbered(i int) conntrack.Entry {
	e := examples["TCP"]
	e.Client, e.Source = netip.AddrPortFrom(e.Client.Addr(), uint16(1+i)), netip.AddrPortFrom(e.Source.Addr(), uint16(1+i))
	return e
}

// untranslated returns an entry such as those of the host's own connections.
func untranslated() conntrack.Entry {
	return entry(false, "198.51.100.9:4000", "192.0.2.1:22", "192.0.2.1:22", "198.51.100.9:4000")
}

func TestListReturnsAllTranslatedEntries(t *testing.T) {
	h, table, _, _ := onHost(t)
	want := map[conntrack.Flow]conntrack.Entry{examples["IPv6"].Flow: examples["IPv6"]}
	for i := range 1000 {
		want[numbered(i).Flow] = numbered(i)
	}
	for _, e := range want {
		check(t, table.Create(e))
	}
	check(t, table.Create(untranslated()))
	seen := make(map[conntrack.Flow]bool)
	check(t, h.Do(func() error {
		return table.List(func(e conntrack.Entry) {
			if seen[e.Flow] = true; !same(e, want[e.Flow]) {
				t.Errorf("listed %+v, want %+v", e, want[e.Flow])
			}
		})
	}))
	if len(seen) != len(want) {
		t.Errorf("listed %d entries of %d", len(seen), len(want))
	}
}

func TestEventsLeaveOutOwnChangesAndUntranslatedEntries(t *testing.T) {
	_, own, other, events := onHost(t)
	e := examples["IPv6"]
	check(t, errors.Join(own.Create(examples["TCP"]), other.Create(untranslated()), other.Create(e), other.Delete(e.Flow)))
	var got []conntrack.Event
	more, err := events.Read(10, func(ev conntrack.Event) { got = append(got, ev) })
	if more || err != nil || len(got) != 2 || got[0].Gone || !same(got[0].Entry, e) || !got[1].Gone || got[1].Flow != e.Flow {
		t.Errorf("got %+v, more: %v, %v", got, more, err)
	}
}

func TestLostEventsAreReported(t *testing.T) {
	_, _, other, events := onHost(t)
	check(t, unix.SetsockoptInt(events.FD(), unix.SOL_SOCKET, unix.SO_RCVBUF, 4096))
	for i := range 100 {
		check(t, other.Create(numbered(i)))
	}
	if _, err := events.Read(100, func(conntrack.Event) {}); !errors.Is(err, conntrack.ErrOverrun) {
		t.Errorf("got %v", err)
	}
}
