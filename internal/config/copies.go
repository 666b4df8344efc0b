package config

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/tandem-lb/tandem/internal/sys/statefile"
)

// 'tandem apply' writes only in the configuration's directory. For a file elsewhere it leaves a copy there, which covers
// that file until somebody changes the file. So the last one to write wins, as if the copy had been written in its
// place. One list names all copies, and replacing it switches all of them at once.

const copiesFormat = 1

// Copies are the copies of one configuration, by the absolute paths of the files that they cover.
type Copies map[string]Copy

// Copy stands in for a file.
type Copy struct {
	Digest string `json:"digest"`          // of its contents
	Over   string `json:"over,omitempty"`  // the [Stamp] of the file when the copy was made
	Waits  bool   `json:"waits,omitempty"` // the file is newer than the copy, and the next 'tandem apply' here takes it

	// Renewal is the path of a renewed certificate that waits, if the file is that certificate or its key. When one of the two
	// changes again, neither copy counts, since it would not fit the other file.
	Renewal string `json:"renewal,omitempty"`
}

type storedCopies struct {
	Format int    `json:"format"`
	Copies Copies `json:"copies"`
}

// AppliedDir returns the directory in which 'tandem apply' keeps what belongs to the configuration at path.
func AppliedDir(path string) string { return Resolve(path, filepath.Base(path)+".applied") }

// CopiesDir returns the directory with the contents of the copies.
func CopiesDir(path string) string { return filepath.Join(AppliedDir(path), "copies") }

func copiesFile(path string) string { return filepath.Join(AppliedDir(path), "copies.json") }

// Path returns where the copy is, for the configuration at path.
func (c Copy) Path(path string) string { return filepath.Join(CopiesDir(path), c.Digest) }

// Covers says whether the copy counts, and not the file with this stamp.
func (c Copy) Covers(stamp string) bool { return stamp == "" || stamp == c.Over }

// Same says whether the file with this stamp has the contents of the copy.
func (c Copy) Same(stamp string) bool { return strings.HasPrefix(stamp, c.Digest+" ") }

// Digest identifies the contents of a file.
func Digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Stamp changes whenever the file at path is written. It is "" if the file cannot be read.
func Stamp(path string) string {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, MaxBundle))
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%s %d", Digest(data), info.ModTime().Unix())
}

// ReadCopies returns the copies of the configuration at path. A user who may not read their list sees none. The error is
// of type [Errors].
func ReadCopies(path string) (Copies, error) {
	data, err := os.ReadFile(copiesFile(path))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG) {
		return nil, nil
	}
	var s storedCopies
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err == nil && s.Format != copiesFormat {
		err = fmt.Errorf("it has format %d, and this Tandem knows %d", s.Format, copiesFormat)
	}
	if err != nil {
		return nil, Errors{{File: copiesFile(path), Msg: "cannot read the list of applied files: " + withoutPath(err).Error(), Remedy: "move it away, and run 'tandem apply' on a balancer that has the files"}}
	}
	return s.Copies, nil
}

// find returns where to read a file that the configuration at path names.
func (c Copies) find(path, name string) string {
	at := Resolve(path, name)
	if one, copied := c[at]; copied && one.Covers(Stamp(at)) && !c.renewedAgain(one.Renewal) {
		return one.Path(path)
	}
	return at
}

func (c Copies) renewedAgain(certificate string) bool {
	if certificate == "" {
		return false
	}
	for path, one := range c {
		if one.Renewal == certificate && !one.Covers(Stamp(path)) {
			return true
		}
	}
	return false
}

// Write makes these the copies of the configuration at path, atomically.
func (c Copies) Write(path string) error {
	data, err := json.MarshalIndent(storedCopies{copiesFormat, c}, "", "  ")
	if err != nil {
		return err
	}
	return statefile.Replace(copiesFile(path), data, 0o600)
}
