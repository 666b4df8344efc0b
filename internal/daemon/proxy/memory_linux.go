package proxy

import (
	"cmp"
	"io/fs"

	"github.com/tandem-lb/tandem/internal/sys/limits"
	"github.com/tandem-lb/tandem/lbcore"
)

// memoryLimits reads the limits of the host and of the process's cgroups below root. configured is the budget, or 0
// for half of the lowest limit. The other half is for the balancer's other processes, among them an old proxy that
// still drains. What these really use is missing from the available memory.
func memoryLimits(root fs.FS, configured int64) lbcore.MemoryLimits {
	lowest, free := limits.Memory(root)
	reserve := min(lowest/8, 256<<20) // for the programs' code, and for the other processes to grow
	return lbcore.MemoryLimits{Budget: min(cmp.Or(configured, lowest/2), lowest), Available: free - reserve}
}
