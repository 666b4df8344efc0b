package testenv

import "net"

// NeedIPv6 ends a test on a machine without the address ::1, such as many containers.
func NeedIPv6(t T) {
	t.Helper()
	conn, err := net.ListenPacket("udp6", "[::1]:0")
	if err != nil {
		Missing(t, "IPv6 on loopback (%v): sysctl -w net.ipv6.conf.lo.disable_ipv6=0", err)
	}
	conn.Close()
}
