//go:build unix

package display

import (
	"os"
	"os/signal"
	"syscall"
)

// notifyResize reports each new size of the terminal to c.
func notifyResize(c chan<- os.Signal) { signal.Notify(c, syscall.SIGWINCH) }
