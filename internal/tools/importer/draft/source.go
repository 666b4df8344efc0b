package draft

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// Source is a file to import.
type Source struct {
	Name string
	Data []byte
}

// Options say which files and data an import may use.
type Options struct {
	Node     string                                 // the balancer that the files come from, for its own settings; "": such settings are left out and reported
	ReadFile func(name string) ([]byte, error)      // reads the files that the sources name
	Glob     func(pattern string) ([]string, error) // finds the files for a pattern; nil: patterns match nothing
	Dir      string                                 // start of relative names in the files; "": they stay as they are
	Getenv   func(name string) (string, bool)       // returns the variables in the files; nil: none has a value
	Hash     func(password string) (string, error)  // nil: bcrypt

	Replaceable func(program string) bool // reports whether another user than root could change it; nil: none could
}

// ReadText reads a text file that a source names.
func ReadText(readFile func(string) ([]byte, error), name string) ([]byte, error) {
	data, err := readFile(name)
	if known, ok := errors.AsType[*fs.PathError](err); ok { // otherwise the error would repeat the name
		err = known.Err
	}
	if err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", name, err)
	}
	return PlainText(name, data)
}

// PlainText decodes a text file, whatever its encoding and line ends. Bytes that are not UTF-8 stay unchanged, since
// HAProxy and keepalived accept them in comments.
func PlainText(name string, data []byte) ([]byte, error) {
	text := textfile.Decode(data)
	if err := textfile.Check(text); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}
