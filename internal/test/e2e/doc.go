// Package e2e tests the whole system: real processes of the real binary run in a lab of network namespaces. A client
// and the kernels judge them from outside. Each folder below this one tests an area, with the helpers of kit/rig.
//
// Each test builds its own network, so tests do not share anything. They wait for conditions, with generous bounds.
// They assert no duration: BenchmarkMatrix and internal/test/bench measure the times.
//
// A test with a lab runs only in the full tier, unless it calls rig.Tagged.
package e2e
