// Package lro turns off large receive offload on the interfaces that forward packets. A card with LRO merges packets, which
// the kernel then cannot forward.
package lro
