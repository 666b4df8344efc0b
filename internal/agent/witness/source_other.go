//go:build !linux

package witness

import "net"

// On other systems the kernel chooses the source of an answer, unless the witness listens on one address.

func reportDestinations(*net.UDPConn) error { return nil }

func replySource([]byte) []byte { return nil }
