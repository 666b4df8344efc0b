// Package display prints what a balancer reports, for an operator: as tables and sentences, or as JSON.
//
// Each exported function is the output of one command, such as [Status] or [Backends]. The command line passes its flags
// and turns an error into an exit code. What the reports mean is decided in package diagnose.
package display
