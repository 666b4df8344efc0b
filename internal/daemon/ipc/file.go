package ipc

// CheckFile asks the keeper whether the balancer would start with its configuration as it is on disk. The keeper sends a
// [KeeperState] with the result, and then an [Outcome] of the same ID.
type CheckFile struct {
	ID uint64 `json:"id"`
}

func (*CheckFile) kind() Kind { return kindCheckFile }
