package setup

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
)

// MakeKeys creates the named keys, or both keys that a cluster needs. notes says what else it did.
func MakeKeys(paths []string) (notes []string, err error) {
	if len(paths) == 0 {
		return nil, config.WriteKeys("gossip.key", "balancer.key")
	}
	for i, path := range paths {
		if err := config.WriteKey(path); err != nil {
			if i > 0 {
				err = fmt.Errorf("%w (made so far: %v)", err, paths[:i])
			}
			return notes, err
		}
		note, err := addPublicLine(path)
		if err != nil {
			return notes, fmt.Errorf("%w (%s was made)", err, path)
		}
		if note != "" {
			notes = append(notes, note)
		}
	}
	return notes, nil
}

// addPublicLine adds the public line of the balancer key to the gossip key file next to it, once both files exist. A user
// creates them one after the other, as 'tandem check' says. path is the newer one.
func addPublicLine(path string) (note string, err error) {
	dir, name := filepath.Split(path)
	gossip, balancer := path, path
	switch {
	case isGossipName(name):
		balancer = filepath.Join(dir, strings.Replace(name, "gossip", "balancer", 1))
	case strings.Contains(name, "balancer"):
		gossip = filepath.Join(dir, strings.Replace(name, "balancer", "gossip", 1))
	default:
		return "", nil
	}
	text, err := os.ReadFile(gossip)
	if errors.Is(err, fs.ErrNotExist) || HoldsPublic(text) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	if _, err := os.Stat(balancer); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	keys, err := config.ReadKeys("FILE", balancer)
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(gossip, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return "", err
	}
	line := config.PublicLine(keys[0]) + "\n"
	if !bytes.HasSuffix(text, []byte("\n")) {
		line = "\n" + line
	}
	_, err = f.WriteString(line)
	return fmt.Sprintf("%s now has the public line of %s: agents recognize the balancers by it", gossip, balancer), errors.Join(err, f.Close())
}

// isGossipName says whether a file is a gossip key, judged by its name.
func isGossipName(name string) bool {
	return strings.Contains(name, "gossip") && !strings.Contains(name, "balancer")
}

// HoldsPublic says whether a key file contains the public line of a balancer key. Only gossip key files do.
func HoldsPublic(text []byte) bool {
	return bytes.HasPrefix(text, []byte("balancer ")) || bytes.Contains(text, []byte("\nbalancer "))
}

// IsGossipKey says whether a key file is a gossip key, judged by its name and its text.
func IsGossipKey(path string, text []byte) bool {
	return isGossipName(filepath.Base(path)) || HoldsPublic(text)
}
