package control

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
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

func TestAFullDiskIsReported(t *testing.T) {
	full, good := disks(t)
	p := withOneBackend()
	p.overrides.file = full
	if p.overrides.save(); p.overrides.writeErr != "manual settings cannot be stored: no space left on device" {
		t.Errorf("the status says %q", p.overrides.writeErr)
	}
	p.overrides.file = good
	if p.overrides.save(); p.overrides.writeErr != "" {
		t.Errorf("it could be stored, and the status says %q", p.overrides.writeErr)
	}
}

func TestSettingsAreStoredWhenAFullDiskHasRoomAgain(t *testing.T) {
	full, good := disks(t)
	synctest.Test(t, func(t *testing.T) {
		p := withOneBackend()
		p.overrides.file = full
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- p.overrides.run(ctx) }()
		if _, _, err := p.changeBackend(api.BackendCommand{Backend: "a", State: stateDrain}, "somebody"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		writeErr := func() string {
			why, _ := p.overrides.problems()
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

func quietProcess() *Process {
	return newProcess(nil, new(slog.LevelVar), slog.New(slog.DiscardHandler))
}

// withOneBackend returns a process that takes commands about backend a of pool web.
func withOneBackend() *Process {
	p := quietProcess()
	p.initial = &ipc.ControlStart{Node: "lb1"}
	p.pools.current.known = &ipc.Pools{Pools: []ipc.PoolBackends{{Name: "web", Backends: []ipc.Backend{backend("a", false)}}}}
	return p
}

func TestAFileOfOverridesThatIsEmptyOrCutShowsInTheStatus(t *testing.T) {
	whole := encodeOverrides([]override{{Pool: "web", Backend: "a", State: stateDrain, Node: "lb1", At: time.Now()}})
	for name, c := range map[string]struct {
		content []byte // nil: the file is new
		damaged bool
	}{"new": {}, "whole": {whole, false}, "cut": {whole[:40], true}, "emptied": {[]byte{}, true}} {
		_, f := disks(t)
		if c.content != nil {
			f.Write(c.content)
			os.Chtimes(f.Name(), time.Time{}, time.Now().Add(time.Minute)) // as if it was written a while after its creation
		}
		s := quietProcess().overrides
		s.open(f)
		if _, damage := s.problems(); (damage != "") != c.damaged {
			t.Errorf("%s: the status says %q", name, damage)
		}
		s.save()
		if _, damage := s.problems(); damage != "" {
			t.Errorf("%s: after a write the status says %q", name, damage)
		}
	}
}

// HAProxy's socket relies on it: the next weight ends a drain by weight 0, also if connections were closed in between.
func TestItStaysKnownWhoHasTakenABackendOut(t *testing.T) {
	p, n := withOneBackend(), 7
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
		if _, _, err := p.changeBackend(o.order, o.by); err != nil {
			t.Fatal(err)
		}
		if got := p.overrides.all[overrideKey{"web", "a"}]; got.Who != o.want || got.Node != "lb1" {
			t.Errorf("after the order %+v of %s: by %s on %s, want %s on lb1", o.order, o.by, got.Who, got.Node, o.want)
		}
	}
}

func TestACommandWithAStateAndAWeightSetsBoth(t *testing.T) {
	p, n := withOneBackend(), 7
	for _, state := range []string{stateDrain, stateReady} {
		did, _, err := p.changeBackend(api.BackendCommand{Backend: "a", State: state, Weight: &n, For: time.Hour}, "somebody")
		if err != nil {
			t.Fatal(err)
		}
		t.Log(did)
		h := p.overrides.all[overrideKey{"web", "a"}]
		if drains := state == stateDrain; h.Weight != n || (h.State == stateDrain) != drains || h.Until.IsZero() == drains {
			t.Errorf("ordered to be %s with weight %d: %+v", state, n, h)
		}
		n++
	}
	if _, _, err := p.changeBackend(api.BackendCommand{Backend: "a", State: "gone", Weight: &n}, "somebody"); err == nil || p.overrides.all[overrideKey{"web", "a"}].Weight == n {
		t.Errorf("an unknown state beside a weight: %v, %+v", err, p.overrides.all)
	}
	if _, _, err := p.changeBackend(api.BackendCommand{Backend: "a"}, "somebody"); err == nil {
		t.Error("an order for nothing is done")
	}
}

func TestAnotherCommandLeavesTheTimeOfADrain(t *testing.T) {
	p := withOneBackend()
	until := func(o api.BackendCommand) time.Time {
		t.Helper()
		o.Backend = "a"
		if _, _, err := p.changeBackend(o, "somebody"); err != nil {
			t.Fatal(err)
		}
		return p.overrides.all[overrideKey{"web", "a"}].Until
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
