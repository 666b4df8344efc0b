package testenv

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// A MemoryCgroup is the directory of a cgroup that limits memory. Its maker removes it when its processes have ended.
type MemoryCgroup string

// NewMemoryCgroup makes one below that of this process. Version 1 of cgroups counts TCP's buffers apart from all else,
// so there each of the two gets the limit.
func NewMemoryCgroup(limit int64) (MemoryCgroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	mount, files := "/sys/fs/cgroup/memory", []string{"memory.limit_in_bytes", "memory.kmem.tcp.limit_in_bytes"}
	_, parent, found := strings.Cut(string(own), ":memory:")
	parent, _, _ = strings.Cut(parent, "\n")
	if !found {
		mount, files = "/sys/fs/cgroup", []string{"memory.max"}
		_, parent, _ = strings.Cut(strings.TrimSpace(string(own)), "0::")
		parent = filepath.Dir(parent) // in version 2 it goes beside, since a group with processes cannot limit children
	}
	dir, err := os.MkdirTemp(filepath.Join(mount, parent), "tandem-test")
	if err != nil {
		return "", err
	}
	err = os.Chmod(dir, 0o755)
	for _, name := range files {
		err = errors.Join(err, writeExisting(filepath.Join(dir, name), limit))
	}
	if err != nil {
		return "", errors.Join(err, os.Remove(dir))
	}
	return MemoryCgroup(dir), nil
}

func writeExisting(file string, n int64) error {
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(f, n)
	return errors.Join(err, f.Close())
}

// ShellArgs returns the arguments with which /bin/sh runs a command in the cgroup.
func (g MemoryCgroup) ShellArgs(command ...string) []string {
	return append([]string{"-c", `echo 0 >"$0/cgroup.procs" && exec "$@"`, string(g)}, command...)
}

// Used returns the bytes that the processes and their sockets use.
func (g MemoryCgroup) Used() (sum int64) {
	for _, name := range []string{"memory.current", "memory.usage_in_bytes", "memory.kmem.tcp.usage_in_bytes"} {
		text, _ := os.ReadFile(filepath.Join(string(g), name)) // each version has only some of them
		var n int64
		if _, err := fmt.Sscan(string(text), &n); err == nil {
			sum += n
		}
	}
	return sum
}

// Sockets returns the part of Used that is in the buffers of sockets.
func (g MemoryCgroup) Sockets() (n int64) {
	text, err := os.ReadFile(filepath.Join(string(g), "memory.kmem.tcp.usage_in_bytes"))
	number := string(text)
	if err != nil { // version 2
		text, _ = os.ReadFile(filepath.Join(string(g), "memory.stat"))
		_, number, _ = strings.Cut(string(text), "\nsock ")
	}
	_, _ = fmt.Sscan(number, &n)
	return n
}
