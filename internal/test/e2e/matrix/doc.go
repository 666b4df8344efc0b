// Package matrix tests each mode in each kind of network, through single faults and sequences of them.
package matrix
