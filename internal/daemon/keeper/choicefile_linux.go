package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

const (
	// choiceFileName is the file in the state directory that has the present servers.
	choiceFileName    = "present-servers"
	choiceFileVersion = 1
	// choiceFileRetry is the pause after the file could not be written.
	choiceFileRetry = 5 * time.Second
)

// storedChoices is the content of that file.
type storedChoices struct {
	Version int                   `json:"version"`
	Pools   map[string]ipc.Choice `json:"pools"`
}

// choiceFile stores [choices] beside the loop, which must not wait for a disk.
type choiceFile struct {
	path string
	next chan map[string]ipc.Choice // holds the newest choices that are still to be written
}

func newChoiceFile(dir string) *choiceFile {
	return &choiceFile{path: filepath.Join(dir, choiceFileName), next: make(chan map[string]ipc.Choice, 1)}
}

// read returns the stored choices by pool, and none if there is no file.
func (f *choiceFile) read() (map[string]ipc.Choice, error) {
	data, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var s storedChoices
	if err := json.Unmarshal(data, &s); err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	if s.Version != choiceFileVersion {
		return nil, fmt.Errorf("%s has version %d, and this Tandem knows %d", f.path, s.Version, choiceFileVersion)
	}
	return s.Pools, nil
}

func (f *choiceFile) write(pools map[string]ipc.Choice) error {
	data, err := json.Marshal(storedChoices{Version: choiceFileVersion, Pools: pools})
	if err != nil {
		return err
	}
	return statefile.Replace(f.path, append(data, '\n'), 0o600)
}

// save gives run the choices to write, in place of any that still wait. Only the loop calls it, so it never blocks.
func (f *choiceFile) save(pools map[string]ipc.Choice) {
	select {
	case <-f.next:
	default:
	}
	f.next <- pools
}

// run writes what save has given it, and repeats a write that has failed. It writes the last choices before it returns.
func (f *choiceFile) run(ctx context.Context, log *slog.Logger) {
	var (
		pools map[string]ipc.Choice
		retry <-chan time.Time // nil: the last write has succeeded
	)
	for {
		select {
		case pools = <-f.next:
		case <-retry:
		case <-ctx.Done():
			if len(f.next) > 0 {
				pools = <-f.next
			} else if retry == nil {
				return
			}
		}
		err := f.write(pools)
		if err != nil && retry == nil {
			log.Error("the present servers cannot be stored, so a restart of all balancers may choose others", "err", err)
		}
		if retry = nil; err != nil {
			if ctx.Err() != nil {
				return
			}
			retry = time.After(choiceFileRetry)
		}
	}
}

// restoreChoices reads the present servers that an earlier keeper has stored. A balancer that cannot read them serves all
// the same, and learns them from its peers.
func (k *Keeper) restoreChoices() {
	if k.stateDir == "" {
		return
	}
	v := &k.loop.poolViews
	v.file = newChoiceFile(k.stateDir)
	stored, err := v.file.read()
	if err != nil {
		k.log.Error("the stored present servers cannot be read, so they are chosen anew", "err", err)
	}
	v.restore(time.Now(), stored, k.orphans.Any())
}
