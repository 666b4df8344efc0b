//go:build !linux

// Package rawudp sends and receives UDP datagrams by raw system calls of Linux.
package rawudp
