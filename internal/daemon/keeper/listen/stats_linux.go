package listen

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// StatsSocket is the socket for HAProxy's commands. Root may use it, and the members of a group if there is one. The zero
// value is no socket.
type StatsSocket struct {
	File *os.File
	Path string
	gid  int
}

// Stats returns the socket that is to follow present. It creates one, unless present has that path. In that case the group
// changes only with [StatsSocket.Replace], so that a reload that fails has no effect.
func Stats(path, group string, present StatsSocket) (StatsSocket, error) {
	gid, err := lookupGroup(group)
	s := StatsSocket{present.File, filepath.Clean(path), gid}
	if err == nil && !s.isAt(present.Path) {
		s.File, err = createStats(s.Path, gid)
	}
	if err != nil {
		return StatsSocket{}, fmt.Errorf("[stats] socket: %w", err)
	}
	return s, nil
}

// isAt also knows a path that leads through a link, as /var/run does.
func (s StatsSocket) isAt(path string) bool {
	own, err := os.Stat(s.Path)
	other, otherErr := os.Stat(path)
	return err == nil && otherErr == nil && os.SameFile(own, other)
}

func createStats(path string, gid int) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type()&(os.ModeSocket|os.ModeSymlink) == 0 {
		return nil, fmt.Errorf("%s exists, and is no socket: name another path", path)
	}
	if c, err := net.Dial("unix", path); err == nil {
		c.Close()
		return nil, fmt.Errorf("%s: another program answers there: stop it, or name another path", path)
	}
	l, err := Unix(path, 0o600)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	if err := share(path, gid); err != nil {
		return nil, err
	}
	f, err := l.File()
	l.SetUnlinkOnClose(err != nil)
	return f, err
}

// Replace puts s in the place of old.
func (s StatsSocket) Replace(old StatsSocket) error {
	old.CloseUnless(s)
	if s.File == nil {
		return nil
	}
	return share(s.Path, s.gid)
}

// CloseUnless closes and removes the socket, unless it is the one that stays.
func (s StatsSocket) CloseUnless(stays StatsSocket) {
	if s.File == nil || s.File == stays.File {
		return
	}
	s.File.Close()
	if s.Path != stays.Path { // otherwise the file had been deleted, and this is a new one
		os.Remove(s.Path)
	}
}
