// Package mount recognises a file that is mounted by itself, as after docker run -v FILE:FILE. Such a mount keeps showing the
// old file when an editor replaces the one on the host.
package mount

// State says how a file is mounted.
type State int

// The states of a file.
const (
	Plain    State = iota // it lies in its folder, or nothing is known
	Single                // it is mounted by itself
	Replaced              // it is mounted by itself, and the host has removed or replaced it since
)
