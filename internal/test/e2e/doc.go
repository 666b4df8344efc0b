// Package e2e tests the whole system: real processes of the real binary run in a lab of network namespaces. A client
// and the kernels judge them from outside.
//
// Each test builds its own network, so tests do not share anything. They wait for conditions, with generous bounds.
// They measure nothing: figures come from the benchmarks.
package e2e
