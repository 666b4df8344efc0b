//go:build !linux

package profile

import "net"

// IsRoot returns false: balancers and agents run only on Linux.
func IsRoot(net.Conn) bool { return false }
