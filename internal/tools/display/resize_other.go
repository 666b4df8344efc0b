//go:build !unix

package display

import "os"

// notifyResize does nothing, since there is no signal for a new size.
func notifyResize(chan<- os.Signal) {}
