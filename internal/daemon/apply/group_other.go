//go:build !unix

package apply

import (
	"io/fs"
	"os"
)

func keepGroup(*os.File, fs.FileInfo) error { return nil }
