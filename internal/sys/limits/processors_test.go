package limits

import (
	"testing"
	"testing/fstest"
)

func TestProcessorsHeedMemoryAndTasks(t *testing.T) {
	const version1, version2 = "8:pids:/docker/a\n4:memory:/docker/a\n0::/\n", "0::/a/b\n"
	for _, tc := range []struct {
		cgroup, file, text string
		want               int
	}{
		{version2, "a/b/pids.max", "max", 32},
		{version2, "a/b/pids.max", "4915", 32}, // systemd's default
		{version2, "a/pids.max", "100", 4},
		{version2, "pids.max", "50", 1},
		{version2, "a/b/memory.max", "134217728", 2},
		{version1, "pids/pids.max", "100", 4},
		{version1, "memory/docker/a/memory.limit_in_bytes", "536870912", 8},
	} {
		root := fstest.MapFS{
			"proc/meminfo":             {Data: []byte("MemTotal: 8388608 kB\n")},
			"proc/self/cgroup":         {Data: []byte(tc.cgroup)},
			"sys/fs/cgroup/" + tc.file: {Data: []byte(tc.text + "\n")},
		}
		if got := processors(root, 32); got != tc.want {
			t.Errorf("with %s in %s: %d of 32 processors, want %d", tc.text, tc.file, got, tc.want)
		}
	}
	if got := processors(fstest.MapFS{}, 32); got != 32 {
		t.Errorf("without /proc: %d of 32 processors", got)
	}
}

func TestAnotherProxyNeedsFreeTasks(t *testing.T) {
	for current, fits := range map[string]bool{"76\n": true, "77\n": false} {
		root := fstest.MapFS{"sys/fs/cgroup/pids.max": {Data: []byte("100\n")}, "sys/fs/cgroup/pids.current": {Data: []byte(current)}}
		if err := checkTasks(root, 4); (err == nil) != fits {
			t.Errorf("with %q of 100 tasks in use: %v", current, err)
		}
	}
}
