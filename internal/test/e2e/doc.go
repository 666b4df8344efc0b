// Package e2e tests the whole system: real processes of the real binary run in a lab of network namespaces. A client
// and the kernels judge them from outside.
//
// Each test builds its own network, so tests do not share anything. They wait for conditions, with generous bounds.
// They assert no duration: BenchmarkMatrix and internal/test/bench measure the times.
//
// What the tests share are the methods of site, in the files whose names begin with site. A helper of one file is a function
// of that file.
//
// A quick run has only the tests with the tag smoke. The short tier has all that do not call testenv.ForFullCI.
package e2e
