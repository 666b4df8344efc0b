package labels

import (
	"bytes"
	"fmt"
	"os"

	"github.com/tandem-lb/tandem/internal/discovery/traefik"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// Open reads from a file what earlier runs have learned of Traefik's own settings, and keeps it there from now on. Without
// a file, or after an error, the set begins with what the agents know.
func (l *Set) Open(f *os.File) error {
	if f == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.file = f
	data, err := statefile.Read(f)
	if err == nil && len(data) > 0 {
		var memory traefik.Memory
		if memory, err = traefik.DecodeMemory(data); err == nil {
			l.memory, l.stored = memory, data
		}
	}
	if err != nil {
		return fmt.Errorf("the file traefik in state_dir cannot be read: %w", err)
	}
	return nil
}

// recall returns the containers with the settings of Traefik that their agents have forgotten. The caller must hold l.mu.
func (l *Set) recall(containers []traefik.Container) []traefik.Container {
	completed := l.memory.Complete(containers)
	if data := l.memory.Encode(); l.file != nil && !bytes.Equal(data, l.stored) {
		if err := statefile.Write(l.file, data); err != nil {
			l.log.Error("the settings of Traefik's containers could not be stored in state_dir", "err", err)
		} else {
			l.stored = data
		}
	}
	return completed
}
