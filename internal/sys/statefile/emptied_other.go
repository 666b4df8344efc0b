//go:build !linux

package statefile

import "os"

// Emptied cannot tell on this system, where no balancer runs.
func Emptied(*os.File) bool { return false }
