package listen

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/sockdiag"
)

// owner is the program that has a socket.
type owner struct {
	self          bool // this process has it, or had it and passed it on
	program, unit string
}

// ownersOf returns the owners of sockets by inode. It searches only for those that are not known. The keeper has no right to
// look into other processes, so without a unit of systemd it can only guess.
func ownersOf(sockets []sockdiag.Listener, known map[uint32]owner) map[uint32]owner {
	own, units, guess := sync.OnceValue(ownSockets), sync.OnceValue(services), sync.OnceValue(guessProgram)
	all := make(map[uint32]owner, len(sockets))
	for _, k := range sockets {
		o, found := known[k.Inode]
		switch {
		case found:
		case own()[k.Inode]:
			o.self = true
		case units()[k.Cgroup] != "":
			o.program, o.unit = units()[k.Cgroup], units()[k.Cgroup]
		default:
			o.program = guess()
		}
		all[k.Inode] = o
	}
	return all
}

func ownSockets() map[uint32]bool {
	all := make(map[uint32]bool)
	links, _ := filepath.Glob("/proc/self/fd/*") // fails only for a bad pattern
	for _, link := range links {
		var inode uint32
		to, _ := os.Readlink(link) // it may have been closed
		if _, err := fmt.Sscanf(to, "socket:[%d]", &inode); err == nil {
			all[inode] = true
		}
	}
	return all
}

// sharers are the servers that are known to share their ports.
var sharers = []string{"haproxy", "nginx", "envoy", "caddy", "traefik", "dnsdist", "unbound", "named"}

// guessProgram names those of them that run on this host.
func guessProgram() string {
	var running []string
	files, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		if name := strings.TrimSpace(string(text)); slices.Contains(sharers, name) && !slices.Contains(running, name) && inOwnNetwork(filepath.Dir(file)) {
			running = append(running, name)
		}
	}
	if len(running) == 0 {
		return "which 'tandem doctor' names there"
	}
	return "probably " + strings.Join(running, " or ")
}

// inOwnNetwork reports whether the process of a directory in /proc is in this one's network namespace.
func inOwnNetwork(dir string) bool {
	own, err1 := os.Stat("/proc/self/net/dev")
	its, err2 := os.Stat(dir + "/net/dev")
	return err1 == nil && err2 == nil && os.SameFile(own, its)
}

// services returns the names of systemd's services, except that of this process, by the ID of their control group.
func services() map[uint64]string {
	all := make(map[uint64]string)
	own, _ := os.ReadFile("/proc/self/cgroup")
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(root + "/unified"); err == nil { // beside the hierarchies of version 1
		root += "/unified"
	}
	_ = filepath.WalkDir(root+"/system.slice", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".service") {
			return nil // without systemd there are none
		}
		if info, err := d.Info(); err == nil && !strings.Contains(string(own), "/"+d.Name()+"\n") {
			all[info.Sys().(*syscall.Stat_t).Ino] = d.Name()
		}
		return fs.SkipDir
	})
	return all
}
