// Package election tests which balancer is active when a network fails, with and without votes.
package election
