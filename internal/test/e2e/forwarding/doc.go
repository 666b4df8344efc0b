// Package forwarding tests the modes in which the kernel carries the connections.
package forwarding
