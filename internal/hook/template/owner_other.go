//go:build !unix

package template

import (
	"io/fs"
	"os"
)

// sameOwner does nothing, since this system has no owners like those of unix.
func sameOwner(*os.File, fs.FileInfo) error { return nil }
