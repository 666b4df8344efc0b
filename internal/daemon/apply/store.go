package apply

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// storeFormat is that of the ledger and of the versions.
const storeFormat = 1

// store keeps the ledger and the versions of the configuration at path.
type store struct{ path string }

type storedLedger struct {
	Format int `json:"format"`
	rollout.Ledger
}

func (s store) ledgerFile() string  { return filepath.Join(config.AppliedDir(s.path), "ledger.json") }
func (s store) versionsDir() string { return config.VersionsDir(s.path) }

func (s store) read() (rollout.Ledger, error) {
	var l storedLedger
	data, err := os.ReadFile(s.ledgerFile())
	if errors.Is(err, fs.ErrNotExist) {
		return l.Ledger, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &l)
	}
	if err == nil && l.Format != storeFormat {
		err = fmt.Errorf("it has format %d, and this Tandem knows %d", l.Format, storeFormat)
	}
	if err != nil {
		return rollout.Ledger{}, fmt.Errorf("%s: %w; move it away, and the balancer takes the history of a peer",
			s.ledgerFile(), err)
	}
	return l.Ledger, nil
}

// writable says why no version could be stored or installed. It leaves nothing behind.
func (s store) writable() error {
	dir := filepath.Dir(config.AppliedDir(s.path))
	d, err := statefile.NewDraft(s.path, nil, func(*os.File) error { return nil })
	switch {
	case errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%s is read-only for the balancer; in a container, mount that directory writable; "+
			"under systemd, give the unit ReadWritePaths=%[1]s", dir)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("the balancer may not write in %s; give that directory to the user that it runs as, "+
			"which has the ID %d", dir, os.Geteuid())
	case err == nil:
		d.Discard()
	}
	return err
}

func (s store) makeDirs() error {
	return errors.Join(statefile.MakeDir(config.AppliedDir(s.path), 0o711), statefile.MakeDir(s.versionsDir(), 0o700))
}

// Save stores the ledger, and removes the versions that it no longer names.
func (s store) Save(l *rollout.Ledger) error {
	data, err := json.MarshalIndent(storedLedger{storeFormat, *l}, "", "  ")
	if err == nil {
		err = s.makeDirs()
	}
	if err == nil {
		err = statefile.Replace(s.ledgerFile(), data, 0o600)
	}
	if err == nil {
		_ = statefile.RemoveOthers(s.versionsDir(), l.Sums()) // the next time will do
	}
	return err
}

// Keep stores the files of a version.
func (s store) Keep(bundle []byte) (string, error) {
	b, err := decodeBundle(bundle)
	if err == nil {
		err = s.makeDirs()
	}
	if err != nil {
		return "", err
	}
	sum := b.Sum()
	return sum, statefile.Replace(filepath.Join(s.versionsDir(), sum), bundle, 0o600)
}

// files returns the stored files with this sum, as they are stored and decoded.
func (s store) files(sum string) ([]byte, *config.Bundle, error) {
	if _, err := hex.DecodeString(sum); err != nil || sum == "" {
		return nil, nil, fmt.Errorf("%q is not the sum of a version", sum)
	}
	file := filepath.Join(s.versionsDir(), sum)
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, nil, err
	}
	b, err := decodeBundle(data)
	if err != nil || b.Sum() != sum {
		return nil, nil, fmt.Errorf("%s is damaged", file)
	}
	return data, b, nil
}

func decodeBundle(data []byte) (*config.Bundle, error) {
	b := new(config.Bundle)
	return b, json.Unmarshal(data, b)
}

// Abandon is for a balancer that cannot start with the configuration at path. If that is a version on trial, Abandon
// puts back the one before it, and returns true. The keys stay as when a running balancer goes back.
func Abandon(path, node string, why error) (bool, error) {
	s := store{config.Absolute(path)}
	l, err := s.read()
	if err != nil || l.Trial == nil || !l.Trial.Active {
		return false, nil // the reason for which it cannot start matters more
	}
	held := l.Trial.Held()
	l.Drop(fmt.Sprintf("%s did not start with it: %s", node, phrase.FirstLine(why.Error())), true, time.Now())
	if cfg, err := config.LoadView(path, accepted.Only); err == nil && cfg.Bundle() != nil {
		present := keyFilesOf(cfg.Bundle(), cfg.KeyFiles())
		if !held {
			present.balancer = nil
		}
		if sum, err := s.withKeys(l.Want.Sum, present); err == nil { // otherwise Save or Accept fails, too
			l.GoBackTo(sum)
		}
	}
	if err := s.Save(&l); err != nil {
		return false, err
	}
	return true, s.Accept(*l.Want, l.Dropped.Why)
}
