package overrides

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// disks returns a file on a full disk, and one on a disk with room.
func disks(t *testing.T) (full, good *os.File) {
	t.Helper()
	full, err := os.OpenFile("/dev/full", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { full.Close() })
	if good, err = os.Create(filepath.Join(t.TempDir(), "hands")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { good.Close() })
	return full, good
}

// quietStore returns an open store of lb1 without a file.
func quietStore() *Store {
	s := NewStore(slog.New(slog.DiscardHandler))
	s.Open("lb1", nil)
	return s
}

// backendA is the only backend of pool web.
var backendA = Target{
	Lists: &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("a", false)}}}}, Pool: "web", Backend: backend("a", false),
}

func TestAFullDiskIsReported(t *testing.T) {
	full, good := disks(t)
	s := quietStore()
	s.file = full
	if s.save(); s.writeErr != "manual settings cannot be stored: no space left on device" {
		t.Errorf("the status says %q", s.writeErr)
	}
	s.file = good
	if s.save(); s.writeErr != "" {
		t.Errorf("it could be stored, and the status says %q", s.writeErr)
	}
}

func TestSettingsAreStoredWhenAFullDiskHasRoomAgain(t *testing.T) {
	full, good := disks(t)
	synctest.Test(t, func(t *testing.T) {
		s := quietStore()
		s.file = full
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- s.Run(ctx) }()
		if _, err := s.Change(api.BackendCommand{Backend: "a", State: stateDrain}, "somebody", backendA); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		writeErr := func() string {
			why, _ := s.Problems()
			return why
		}
		if writeErr() == "" {
			t.Error("the status does not say that the disk is full")
		}
		if err := syscall.Dup3(int(good.Fd()), int(full.Fd()), 0); err != nil { // now the same descriptor leads to a disk with room
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if stored, err := os.ReadFile(good.Name()); writeErr() != "" || err != nil || !bytes.Contains(stored, []byte(stateDrain)) {
			t.Errorf("a minute after there was room, the status says %q, and the file has %q, %v", writeErr(), stored, err)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestAFileOfOverridesThatIsEmptyOrCutShowsInTheStatus(t *testing.T) {
	testenv.NeedBirthTimes(t)
	whole := encodeOverrides([]Override{{Pool: "web", Backend: "a", State: stateDrain, Node: "lb1", At: time.Now()}})
	for name, c := range map[string]struct {
		content []byte // nil: the file is new
		damaged bool
	}{"new": {}, "whole": {whole, false}, "cut": {whole[:40], true}, "emptied": {[]byte{}, true}} {
		_, f := disks(t)
		if c.content != nil {
			f.Write(c.content)
			os.Chtimes(f.Name(), time.Time{}, time.Now().Add(time.Minute)) // as if it was written a while after its creation
		}
		s := quietStore()
		s.Open("lb1", f)
		if _, damage := s.Problems(); (damage != "") != c.damaged {
			t.Errorf("%s: the status says %q", name, damage)
		}
		s.save()
		if _, damage := s.Problems(); damage != "" {
			t.Errorf("%s: after a write the status says %q", name, damage)
		}
	}
}

// The author says which kind of drain it is, so a command that closes connections must not replace it.
func TestItStaysKnownWhoHasTakenABackendOut(t *testing.T) {
	s, n := quietStore(), 7
	for _, o := range []struct {
		by, want string
		order    api.BackendCommand
	}{
		{"anna", "anna", api.BackendCommand{Weight: &n}},
		{"ben", "ben", api.BackendCommand{State: stateDrain}},
		{"carla", "ben", api.BackendCommand{Close: true}},
		{"carla", "ben", api.BackendCommand{Weight: &n}},
		{"carla", "ben", api.BackendCommand{MaxConn: &n}},
		{"dan", "dan", api.BackendCommand{State: stateMaint}},
		{"emma", "emma", api.BackendCommand{State: stateReady}},
		{"anna", "anna", api.BackendCommand{Close: true}},
	} {
		o.order.Backend = "a"
		if _, err := s.Change(o.order, o.by, backendA); err != nil {
			t.Fatal(err)
		}
		if got := s.all[overrideKey{"web", "a"}]; got.Who != o.want || got.Node != "lb1" {
			t.Errorf("after the order %+v of %s: by %s on %s, want %s on lb1", o.order, o.by, got.Who, got.Node, o.want)
		}
	}
}

func TestACommandWithAStateAndAWeightSetsBoth(t *testing.T) {
	s, n := quietStore(), 7
	for _, state := range []string{stateDrain, stateReady} {
		c, err := s.Change(api.BackendCommand{Backend: "a", State: state, Weight: &n, For: time.Hour}, "somebody", backendA)
		if err != nil {
			t.Fatal(err)
		}
		t.Log(c.did)
		h := s.all[overrideKey{"web", "a"}]
		if drains := state == stateDrain; h.Weight != n || (h.State == stateDrain) != drains || h.Until.IsZero() == drains {
			t.Errorf("ordered to be %s with weight %d: %+v", state, n, h)
		}
		n++
	}
	if _, err := s.Change(api.BackendCommand{Backend: "a", State: "gone", Weight: &n}, "somebody", backendA); err == nil || s.all[overrideKey{"web", "a"}].Weight == n {
		t.Errorf("an unknown state beside a weight: %v, %+v", err, s.all)
	}
	if _, err := s.Change(api.BackendCommand{Backend: "a"}, "somebody", backendA); err == nil {
		t.Error("an order for nothing is done")
	}
}

func TestAnotherCommandLeavesTheTimeOfADrain(t *testing.T) {
	s := quietStore()
	until := func(o api.BackendCommand) time.Time {
		t.Helper()
		o.Backend = "a"
		if _, err := s.Change(o, "somebody", backendA); err != nil {
			t.Fatal(err)
		}
		return s.all[overrideKey{"web", "a"}].Until
	}
	weight := 7
	first := until(api.BackendCommand{State: stateDrain, For: time.Hour})
	if got := until(api.BackendCommand{Weight: &weight}); first.IsZero() || !got.Equal(first) {
		t.Errorf("it was to drain until %v, and after an order for its weight until %v", first, got)
	}
	if got := until(api.BackendCommand{State: stateDrain}); !got.IsZero() {
		t.Errorf("drained without a time, it still ends at %v", got)
	}
}

func TestACommandNamesItsConsequences(t *testing.T) {
	s, present, pool := quietStore(), backendA, backendA
	present.Present, pool.Backend = true, ipc.Backend{ID: WholePool}
	for _, c := range []struct {
		state  string
		target Target
		want   string
	}{
		{stateDrain, present, "new requests; it was the present server, so its sessions end as soon as another server is up to take over; no backend of this pool is left that is up and takes new clients"},
		{stateReady, present, "a in web gets requests again when it is up"},
		{stateMaint, pool, "new TCP connections are closed"},
		{stateReady, backendA, "when it is up; the whole pool is in maintenance until 'tandem ready web'"},
	} {
		got, err := s.Change(api.BackendCommand{Backend: "a", State: c.state}, "somebody", c.target)
		if err != nil || !strings.HasSuffix(got.did, c.want) || len(got.changed) != 1 {
			t.Errorf("%s: %+v, %v; want %q", c.state, got, err, c.want)
		}
	}
}
