// Package acme is the process that orders certificates from an authority (RFC 8555), and keeps them the same on
// all balancers.
//
// # Why it is a process of its own
//
// It holds the keys of certificates and reads what an authority sends. The other processes would be worse
// places for this:
//
//   - the keeper has rights on the host, and reads next to nothing from the network;
//   - control reads what apps and operators send, and knows no key of a certificate;
//   - the proxy knows the keys, but strangers talk to it. There may also be several proxies at a time, and none of them
//     is the one that orders.
//
// An attacker in this process gets the ordered certificates and the account, but no right on the host, and not
// the VIP. It runs only where the configuration names certificates to order. The keeper starts it, writes its
// [CertStore] to the state directory without reading it, and passes certificates on to the proxy.
//
// # One balancer orders
//
// All balancers have the same store: the account, the certificates with their keys, and what is under way. The
// balancer that has the VIP orders. It tells the others of an order BEFORE it asks the authority to look. So
// every balancer that the authority may reach shows the proof, and the next balancer that has the VIP can
// continue the order.
//
// Stores are exchanged over TLS 1.3, on the port of the balancers' state channel. Both ends prove that they hold
// the balancer key. Each end sends its whole store and takes over what is newer ([Merge]). So it does not matter
// which balancers were up at what time.
package acme
