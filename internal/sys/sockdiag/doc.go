// Package sockdiag asks the kernel which sockets of this host listen, and which connections it has (sock_diag(7)).
package sockdiag
