// Package routing tests the ways by which clients reach a VIP: routers, clouds, firewalls, and balancers that share the load.
package routing
