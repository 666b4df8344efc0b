// Package vrrp lets the balancers of a group be one half of a VRRP pair (RFC 3768, RFC 9568), while a site moves from
// keepalived to Tandem or back. The other half is the partner.
//
// It is not a second election. All balancers together are one VRRP router, whose adverts the active balancer sends. Each
// balancer has a [Router], which is pure: it gets the adverts that arrive and what is known of the balancers, and says
// whether the partner has the VIPs and what to send. A [Conn] carries the adverts.
//
// A Router differs from one of the RFCs where those would leave two owners or none:
//
//   - It gives way to a partner that does not react to its adverts, and to one whose adverts show that it discards them.
//   - An active balancer that cannot serve sends priority 0, but keeps the VIPs until the partner has taken them.
//   - It begins to advertise a moment before the balancer claims, so that an outranked partner lets go first.
//
// A Router that is outranked after a partition sends a last advert, which makes keepalived announce the VIPs.
package vrrp
