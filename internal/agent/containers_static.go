package agent

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// thisHost names the only host in an agent's memory.
const thisHost = "local"

// staticStore keeps the settings of Traefik's containers beyond their removal, and in a file beyond the agent's end.
type staticStore struct {
	path   string // empty: there is no state directory, and only the balancers remember for the next run
	memory traefik.Memory
	stored []byte // what the file has, or would have
}

// openStaticStore reads what earlier runs have seen, or forgets it if the configuration ignores Traefik. A file that cannot be
// read is an error, since apps could lose their protection without it.
func openStaticStore(cfg *Config) (*staticStore, error) {
	s := &staticStore{memory: traefik.Memory{}}
	s.stored = s.memory.Encode()
	if cfg.StateDir == "" {
		return s, nil
	}
	s.path = filepath.Join(cfg.StateDir, staticFileName(cfg.Docker.Socket))
	var err error
	if cfg.Docker.IgnoreTraefik {
		err = os.Remove(s.path)
	} else {
		err = s.read()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("the settings of Traefik in %s cannot be used, and apps may be unprotected without them: %w; "+
			"remove the file once tandem.toml protects the apps", s.path, err)
	}
	return s, nil
}

// staticFileName returns the file for an engine. Only the default directory needs a name for each engine. One that the
// environment names belongs to one agent, whose file must still count when its socket is spelled differently.
func staticFileName(socket string) string {
	const name = "tandem-traefik"
	socket = filepath.Clean(socket)
	isUsualEngine := socket == "/run/docker.sock" || socket == "/var/run/docker.sock"
	if _, isNamed := statefile.NamedDir(); isNamed || isUsualEngine {
		return name
	}
	sum := sha256.Sum256([]byte(socket))
	return fmt.Sprintf("%s-%x", name, sum[:4])
}

func (s *staticStore) read() error {
	data, err := os.ReadFile(s.path)
	if err != nil {
		return err
	}
	s.memory, err = traefik.DecodeMemory(data)
	s.stored = data
	return err
}

// update takes the settings that the engine shows now, or nil, and returns all that count. They do so even after an error.
func (s *staticStore) update(present *traefik.Static) (*traefik.Static, error) {
	s.memory.Remember(thisHost, present)
	sum := s.memory.Recall(thisHost, present)
	if data := s.memory.Encode(); s.path != "" && !bytes.Equal(data, s.stored) {
		if err := statefile.Replace(s.path, data, 0o600); err != nil {
			return sum, err
		}
		s.stored = data
	}
	return sum, nil
}
