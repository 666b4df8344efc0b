package proxy

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/lbcore"
)

// cgroupVersion names the files of the memory controller.
type cgroupVersion struct {
	mount      string
	limits     []string
	usage      string
	statPrefix string // of the keys in memory.stat that include the children
}

var (
	cgroup1 = cgroupVersion{"sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}, "memory.usage_in_bytes", "total_"}
	cgroup2 = cgroupVersion{"sys/fs/cgroup", []string{"memory.max", "memory.high"}, "memory.current", ""}
)

// unlimited is more memory than any host has, in bytes.
const unlimited = math.MaxInt64 / 4

// memoryLimits reads the limits of the host and of the process's cgroups below root. configured is the budget, or 0
// for half of the lowest limit. The other half is for the balancer's other processes, among them an old proxy that
// still drains. What these really use is missing from the available memory.
func memoryLimits(root fs.FS, configured int64) lbcore.MemoryLimits {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name) // a missing file sets no limit
		return string(text)
	}
	lowest, free := int64(unlimited), int64(unlimited)
	if info := read("proc/meminfo"); valueOf(info, "MemTotal:") > 0 {
		lowest, free = valueOf(info, "MemTotal:")<<10, valueOf(info, "MemAvailable:")<<10
	}
	host := lowest
	v, group := memoryCgroup(read("proc/self/cgroup"))
	// A container may see its own group at the mount point, under the name that it has on the host.
	for dir := path.Join(v.mount, group); strings.HasPrefix(dir, v.mount); dir = path.Dir(dir) {
		limit := host
		for _, name := range v.limits {
			if n, err := strconv.ParseInt(strings.TrimSpace(read(path.Join(dir, name))), 10, 64); err == nil {
				limit = min(limit, n)
			}
		}
		if limit == host {
			continue
		}
		usage, _ := strconv.ParseInt(strings.TrimSpace(read(path.Join(dir, v.usage))), 10, 64)
		stat := read(path.Join(dir, "memory.stat"))
		cache := valueOf(stat, v.statPrefix+"inactive_file") + valueOf(stat, v.statPrefix+"active_file") // the kernel can drop it
		lowest, free = min(lowest, limit), min(free, limit-usage+cache)
	}
	if configured == 0 {
		configured = lowest / 2
	}
	reserve := min(lowest/8, 256<<20) // for the programs' code, and for the other processes to grow
	return lbcore.MemoryLimits{Budget: min(configured, lowest), Available: free - reserve}
}

// memoryCgroup finds the group that controls memory in the text of /proc/PID/cgroup.
func memoryCgroup(text string) (v cgroupVersion, group string) {
	for line := range strings.Lines(text) {
		switch w := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(w) < 3:
		case slices.Contains(strings.Split(w[1], ","), "memory"):
			return cgroup1, w[2]
		case w[1] == "":
			group = w[2]
		}
	}
	return cgroup2, group
}

// valueOf returns the number in the line that begins with key, or 0.
func valueOf(text, key string) int64 {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, key+" "); ok {
			number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
			n, _ := strconv.ParseInt(number, 10, 64)
			return n
		}
	}
	return 0
}
