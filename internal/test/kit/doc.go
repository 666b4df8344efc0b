// Package kit has what tests of a whole site share: a site with real servers, scenes of faults, and clients that count
// losses alike for Tandem and for keepalived with HAProxy.
//
// A Scene names a Setup, a Load and a Fault, and Play returns its Losses. No balancer is asked for them: the clients
// count what they get, the apps record what they run, and the client's ARP cache shows where the VIP is. An Audit holds
// Tandem's status against that.
package kit
