// Package container tells whether a container ends with this process, and which interfaces lead only to containers.
package container

import (
	"os"
	"slices"
	"strings"
)

// inits are programs that run a container's one command, and end when it does.
var inits = []string{"docker-init", "podman-init", "catatonit", "tini", "dumb-init"}

// IsMainProcess reports whether this is the first process of a container, or the child of a small init.
func IsMainProcess() bool {
	if os.Getppid() != 1 {
		return os.Getpid() == 1
	}
	parent, _ := os.ReadFile("/proc/1/comm")
	return slices.Contains(inits, strings.TrimSpace(string(parent)))
}
