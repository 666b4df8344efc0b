package supervise

import (
	"log/slog"
	"os"
	"path/filepath"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/keeper/listen"
)

// statsSocket is the socket for HAProxy's tools, with the settings that it was made for.
type statsSocket struct {
	listen.StatsSocket
	path, group string
	misplaced   error // why it is not at path
}

// next returns the socket for a configuration. The socket is not needed to serve clients. If its path cannot be used, as in
// a directory that systemd hides from this service, it is placed beside the admin socket.
func (s statsSocket) next(cfg *config.Config, log *slog.Logger) (_ statsSocket, err error) {
	next := statsSocket{path: cfg.Stats.Socket, group: cfg.Stats.SocketGroup}
	switch {
	case next.path == "":
		return next, nil
	case next.path == s.path && next.group == s.group:
		return s, nil
	}
	if next.StatsSocket, next.misplaced = listen.Stats(next.path, next.group, s.StatsSocket); next.misplaced != nil {
		instead := filepath.Join(filepath.Dir(cfg.Control.Socket), "haproxy.sock")
		log.Error("the statistics socket cannot be at its configured path", "err", next.misplaced, "instead", instead)
		next.StatsSocket, err = listen.Stats(instead, "", s.StatsSocket)
	}
	return next, err
}

// files returns the socket's descriptor, if there is a socket.
func (s statsSocket) files() []*os.File {
	if s.File == nil {
		return nil
	}
	return []*os.File{s.File}
}

// OpenStats creates the socket for HAProxy's tools before the start, if the configuration has one.
func (s *Supervisor) OpenStats(cfg *config.Config) (err error) {
	s.Control.stats, err = s.Control.stats.next(cfg, s.host.Log)
	return err
}

// CloseStats removes the present socket for HAProxy's tools.
func (s *Supervisor) CloseStats() error {
	s.Control.stats.CloseUnless(listen.StatsSocket{})
	return nil
}

// Warning says if the socket for HAProxy's tools is not as the configuration has it. It is "" otherwise.
func (c *Change) Warning() string {
	if c.stats.misplaced == nil {
		return ""
	}
	return c.stats.misplaced.Error() + "; it is at " + c.stats.Path + " instead, for root alone"
}
