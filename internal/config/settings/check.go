package settings

import "time"

// CheckCommand is a program that checks the backends of a pool. The runner of its user runs it when a proxy asks.
type CheckCommand struct {
	Argv    []string      `json:"argv"` // an absolute path, and arguments
	User    string        `json:"user"`
	Timeout time.Duration `json:"timeout"` // after that the program is killed, which counts as a failure
}

// MaxCheckCommands is how many check commands one proxy has running at once.
const MaxCheckCommands = 16
