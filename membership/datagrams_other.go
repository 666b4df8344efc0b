//go:build !linux

package membership

import (
	"net"
	"net/netip"
)

// datagrams sends and receives UDP datagrams through package net. Linux has a cheaper version.
type datagrams struct{ conn *net.UDPConn }

func newDatagrams(c *net.UDPConn) (datagrams, error) { return datagrams{c}, nil }

func (d datagrams) read(b []byte) (n int, from netip.AddrPort, err error) {
	n, from, err = d.conn.ReadFromUDPAddrPort(b)
	return n, netip.AddrPortFrom(from.Addr().Unmap(), from.Port()), err
}

func (d datagrams) write(b []byte, to netip.AddrPort) error {
	_, err := d.conn.WriteToUDPAddrPort(b, to)
	return err
}
