package testenv

import "net"

// AwaitPackets waits until the packets that were sent on this processor have passed two virtual interfaces, as on their way
// through a bridge. They usually do so within the sender's call, but a busy kernel leaves them in a queue. A TCP handshake
// on the calling thread's loopback interface goes through that queue twice.
func AwaitPackets() error {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer l.Close()
	conn, err := net.DialTimeout("tcp4", l.Addr().String(), Patience)
	if err != nil {
		return err
	}
	return conn.Close()
}
