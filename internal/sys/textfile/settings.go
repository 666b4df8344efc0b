package textfile

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
)

// HasSettings reports whether a file exists, and has more than comments. The files of the packages have only comments.
func HasSettings(path string) (bool, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	for line := range bytes.Lines(Decode(data)) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '#' {
			return true, nil
		}
	}
	return false, nil
}

// MayHaveSettings is like HasSettings, but takes a file that cannot be read, such as one of root's, as written.
func MayHaveSettings(path string) bool {
	has, err := HasSettings(path)
	return has || err != nil
}
