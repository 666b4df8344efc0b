//go:build !unix

package program

// Replaceable is false on a system without root.
func Replaceable(string) bool { return false }
