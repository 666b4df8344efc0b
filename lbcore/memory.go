package lbcore

// MemoryLimits say how much memory the process may use, in bytes: see Config.Memory.
type MemoryLimits struct {
	// Budget covers the memory of the Go runtime, and the kernel's buffers of the Proxy's connections.
	Budget int64
	// Available is how much more memory the process can get now, given what other processes use. If that is less than
	// the unused part of Budget, the budget shrinks to fit, but not below a quarter of Budget.
	Available int64
}

// MemorySnapshot is the last measurement, in bytes. It is zero without Config.Memory.
type MemorySnapshot struct {
	Budget int64
	// Used is the memory of the Go runtime, and at times also the kernel's buffers of the Proxy's connections. Those
	// buffers are costly to measure, so they are included only while the host's total of socket buffers suggests that
	// memory may be low.
	Used    int64
	Low     bool   // the Proxy is near its budget, or was in the last minute
	Shed    uint64 // connections that were closed to stay within the budget
	Refused uint64 // new connections that were refused to stay within the budget
}

// MemoryLow reports whether the Proxy is near its memory budget now. Other parts of the process should then not grow.
func (p *Proxy) MemoryLow() bool { return p.engine.memoryLow() }
