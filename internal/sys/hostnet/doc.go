// Package hostnet reads the interfaces, neighbours and default routes of the calling thread's network namespace.
//
// A router may have a million routes, and a Docker host thousands of interfaces. Package net and most netlink libraries copy
// a whole table to find one entry in it. This package asks the kernel only for what its caller needs.
package hostnet
