package main

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// procNumber returns the number after a name in a file such as /proc/PID/status; 0: there is none.
func procNumber(path, name string) float64 {
	text, _ := os.ReadFile(path) // the process may have ended
	_, rest, _ := strings.Cut(string(text), "\n"+name+":")
	var n float64
	fmt.Sscan(rest, &n)
	return n
}

// anonymousOf returns a process's share of the resident pages that belong to no file, in MB.
func anonymousOf(pid int) float64 {
	return procNumber(fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Pss_Anon") * 1024 / 1e6
}

// wakeUpsOf returns how often the threads of a process have gone to sleep.
func wakeUpsOf(pid int) (n float64) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	for _, path := range threads {
		n += procNumber(path, "voluntary_ctxt_switches")
	}
	return n
}

// filePagesOf returns the pages of files that any of the processes has resident, in MB. The kernel's PSS would be too
// low, since the lab's other hosts map the same files.
func filePagesOf(pids []int) float64 {
	type page struct {
		device, inode string
		number        uint64
	}
	const residentOfFile = 1<<63 | 1<<61 // bits of an entry in pagemap
	size, seen := uint64(os.Getpagesize()), map[page]bool{}
	for _, pid := range pids {
		mappings, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
		pagemap, err := os.Open(fmt.Sprintf("/proc/%d/pagemap", pid))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(mappings)) {
			f := strings.Fields(line) // addresses, rights, offset, device, inode
			var from, to uint64
			if _, err := fmt.Sscanf(f[0], "%x-%x", &from, &to); err != nil || f[4] == "0" {
				continue
			}
			offset, _ := strconv.ParseUint(f[2], 16, 64)
			entries := make([]byte, (to-from)/size*8)
			n, _ := pagemap.ReadAt(entries, int64(from/size*8))
			for i := range n / 8 {
				if binary.NativeEndian.Uint64(entries[8*i:])&residentOfFile == residentOfFile {
					seen[page{f[3], f[4], offset/size + uint64(i)}] = true
				}
			}
		}
		pagemap.Close()
	}
	return float64(len(seen)) * float64(size) / 1e6
}
