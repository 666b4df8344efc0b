//go:build !linux

package mount

// Of returns the state of a file. Only Linux tells it.
func Of(string) State { return Plain }
