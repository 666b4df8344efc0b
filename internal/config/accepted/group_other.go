//go:build !unix

package accepted

import (
	"io/fs"
	"os"
)

func keepGroup(*os.File, fs.FileInfo) error { return nil }
