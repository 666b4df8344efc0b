// Package backendprobe checks whether the backends of direct server return handle packets addressed to a VIP. A health check
// cannot show that, because it goes to the backend's own address.
//
// There are two checks. A probe finds backends that do not answer packets sent to a VIP, before any client is affected.
// The forwarding table's packet counters reveal backends with which clients cannot complete a TCP handshake, whatever
// the cause.
package backendprobe
