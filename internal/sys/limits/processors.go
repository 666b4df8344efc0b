package limits

import (
	"fmt"
	"io/fs"
	"os"
	"runtime"
)

const (
	// memoryPerProcessor is for the buffers and pipes of one event loop, in two proxies.
	memoryPerProcessor = 64 << 20
	// tasksPerProcessor is one thread of the keeper, two of each of two proxies during an upgrade, and one each of three helpers.
	tasksPerProcessor = 8
	// baseTasks is for the threads that a balancer has on any machine, and for its hooks.
	baseTasks = 64
	// spareTasks is for the threads that a proxy has on any machine, and those that running processes may still start.
	spareTasks = 16
)

// Processors returns how many processors a balancer should use. In a small container on a large host that is fewer
// than there are, since each one takes memory and threads. A Go program that cannot start a thread crashes.
func Processors() int { return processors(os.DirFS("/"), runtime.NumCPU()) }

func processors(root fs.FS, cpus int) int {
	memory, _ := Memory(root)
	most, _ := tasks(root)
	return int(max(1, min(int64(cpus), memory/memoryPerProcessor, (most-baseTasks)/tasksPerProcessor)))
}

// FitRuntime keeps the Go runtime from starting threads for more than those processors.
func FitRuntime() {
	if n := Processors(); n < runtime.NumCPU() {
		runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), n))
	}
}

// CheckTasks says why one more proxy with that many loops would not fit the limit on tasks; nil if it would.
func CheckTasks(loops int) error { return checkTasks(os.DirFS("/"), loops) }

func checkTasks(root fs.FS, loops int) error {
	if most, free := tasks(root); free < int64(2*loops+spareTasks) {
		return fmt.Errorf("only %d of the cgroup's %d tasks are free, which is too few for another proxy", free, most)
	}
	return nil
}
