package reload

import (
	"bytes"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/children"
	"github.com/tandem-lb/tandem/internal/sys/mount"
	"github.com/tandem-lb/tandem/internal/sys/program"
)

// The keeper does not read the file of a reload itself. All its threads have real-time priority, and a large file takes
// a tenth of a second of processor time. With one processor, clients would wait that long. A single thread with
// ordinary priority would not help, since the others wait for it in a loop whenever garbage is collected. So a process
// with ordinary priority reads the file, converts it, and ends.
//
// At the start the keeper converts the configuration itself, before it has real-time priority.

const (
	readerName = "reader"
	// readLimit limits the life of that process. The largest file takes seconds of processor time, and the host may be busy.
	readLimit = 30 * time.Second
	// readerHeap is its GOGC. Most of what it allocates stays in use until it ends, so collections would find little.
	readerHeap = 400
)

// Source is the origin of a configuration.
type Source struct {
	File      string
	Overrides config.Overrides // command-line flags
}

// load reads the configuration.
func (s *Source) load(view accepted.View) (*config.Config, error) {
	cfg, err := config.LoadView(s.File, view)
	if err != nil {
		return nil, err
	}
	return cfg, cfg.Apply(s.Overrides)
}

// readRequest is the input of the reader.
type readRequest struct {
	Source Source
	View   accepted.View
	Start  bool // read it as a start does, which leaves out the edits that cannot be used
	For    conversion
	Bundle []byte // a config.Bundle to read in place of the file; nil: none

	Running []byte // see ipc.Reload
}

// readResponse is the output of the reader.
type readResponse struct {
	Loaded *Loaded
	Error  string // what is wrong with the configuration
}

// badConfig says what is wrong with a configuration.
type badConfig string

func (e badConfig) Error() string { return string(e) }

// Read runs the process that reads a configuration.
func Read(f *os.File, _ *slog.LevelVar, _ *slog.Logger) error {
	debug.SetGCPercent(readerHeap)
	asked, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	var q readRequest
	if err := fromBytes(asked, &q); err != nil {
		return err
	}
	var a readResponse
	if cfg, bad := q.load(); bad != nil {
		a.Error = bad.Error()
	} else if a.Loaded, err = q.For.convert(cfg); err != nil {
		return err
	} else {
		a.Loaded.Mount = mount.Of(q.Source.File)
	}
	reported, err := toBytes(&a)
	if err != nil {
		return err
	}
	_, err = f.Write(reported)
	return err
}

// readInChild starts a process that reads a configuration. The error is a badConfig if the configuration is wrong.
func readInChild(ctx context.Context, q *readRequest) (*Loaded, error) {
	asked, err := toBytes(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	reported, err := children.RunOnce(ctx, readerName, asked)
	defer children.CollectAfter(len(reported))
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("the configuration could not be read within %v", readLimit)
	}
	var a readResponse
	if err == nil {
		err = fromBytes(reported, &a)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("the process that reads the configuration has failed: %w", err)
	case a.Error != "":
		return nil, badConfig(a.Error)
	}
	return a.Loaded, nil
}

func toBytes(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func fromBytes(b []byte, v any) error { return gob.NewDecoder(bytes.NewReader(b)).Decode(v) }

// load reads the configuration that a reader is asked for. Files that are not on the disk yet are checked against this host
// as well, since nobody has tried them here.
func (q *readRequest) load() (*config.Config, error) {
	if q.Running != nil {
		return q.Source.loadLivePart(q.Running)
	}
	if q.Start {
		return config.LoadForStart(q.Source.File, q.View, q.Source.Overrides)
	}
	if q.Bundle == nil {
		cfg, err := q.Source.load(q.View)
		if err == nil {
			cfg.Warnings = append(hostWarnings(q.Source.File, cfg), cfg.Warnings...)
		}
		return cfg, err
	}
	var b config.Bundle
	if err := json.Unmarshal(q.Bundle, &b); err != nil {
		return nil, err
	}
	cfg, err := b.Parse(q.Source.File)
	if err == nil {
		err = cfg.Apply(q.Source.Overrides)
	}
	if err != nil {
		return nil, err
	}
	errs := []error{CheckSegments(q.Source.File, cfg)}
	for _, name := range cfg.Programs() {
		if err := program.Check(name); err != nil {
			errs = append(errs, fmt.Errorf("the program %s cannot be run here: %w; programs do not travel, so install it first", name, err))
		}
	}
	return cfg, errors.Join(errs...)
}

// loadLivePart reads what a reload can change of the configuration, and takes the rest from the bundle that is in effect.
func (s *Source) loadLivePart(running []byte) (*config.Config, error) {
	var b config.Bundle
	if err := json.Unmarshal(running, &b); err != nil {
		return nil, err
	}
	cfg, err := config.LoadView(s.File, accepted.Only)
	if err == nil {
		cfg, err = cfg.LivePart(&b)
	}
	if err != nil {
		return nil, err
	}
	return cfg, cfg.Apply(s.Overrides)
}
