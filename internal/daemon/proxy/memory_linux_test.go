package proxy

import (
	"fmt"
	"testing"
	"testing/fstest"
)

func TestMemoryLimits(t *testing.T) {
	mib := func(n int64) string { return fmt.Sprintln(n << 20) }
	for name, c := range map[string]struct {
		files                         map[string]string
		configured, budget, available int64 // in MiB
	}{
		"a host":     {nil, 0, 4096, 6144 - 256},
		"by the key": {nil, 100, 100, 6144 - 256},
		"version 2, limited by a parent": {map[string]string{
			"proc/self/cgroup":               "0::/a/b\n",
			"sys/fs/cgroup/a/b/memory.max":   "max\n",
			"sys/fs/cgroup/a/memory.max":     mib(512),
			"sys/fs/cgroup/a/memory.high":    "max\n",
			"sys/fs/cgroup/a/memory.current": mib(300),
			"sys/fs/cgroup/a/memory.stat":    "anon 1\ninactive_file " + mib(60) + "active_file " + mib(40),
		}, 0, 256, 512 - 200 - 64},
		"version 2, a key above memory.high": {map[string]string{
			"proc/self/cgroup":          "0::/\n",
			"sys/fs/cgroup/memory.high": mib(512),
		}, 1024, 512, 512 - 64},
		"version 1 in a container": {map[string]string{
			"proc/self/cgroup":                           "5:cpu:/x\n4:memory:/docker/abc\n0::/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": mib(512),
			"sys/fs/cgroup/memory/memory.usage_in_bytes": mib(300),
			"sys/fs/cgroup/memory/memory.stat":           "inactive_file 1\ntotal_inactive_file " + mib(100),
		}, 0, 256, 512 - 200 - 64},
		"version 1 without a limit": {map[string]string{
			"proc/self/cgroup":                           "4:memory:/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
		}, 0, 4096, 6144 - 256},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal:        8388608 kB\nMemFree: 1 kB\nMemAvailable:    6291456 kB\n")}}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := memoryLimits(root, c.configured<<20); got.Budget != c.budget<<20 || got.Available != c.available<<20 {
			t.Errorf("%s: %d and %d MiB, want %d and %d", name, got.Budget>>20, got.Available>>20, c.budget, c.available)
		}
	}
	if got := memoryLimits(fstest.MapFS{}, 0); min(got.Budget, got.Available) < 1<<50 {
		t.Errorf("without /proc: %+v", got)
	}
}
