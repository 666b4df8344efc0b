// Package sockdiag asks the kernel which sockets of this host listen.
package sockdiag
