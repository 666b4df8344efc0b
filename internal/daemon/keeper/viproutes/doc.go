// Package viproutes keeps the routes of a VIP group in the kernel while this balancer has its VIPs.
package viproutes
