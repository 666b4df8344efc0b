// Package predictions holds the diagnosis to its claims, in fake time. Its tests make random faults in a site, ask what is
// safe and what to do, and then do just that.
package predictions
