// Package program says why a program cannot be started. The kernel reports a missing interpreter as if the program itself
// were missing.
package program

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// headSize is how much of a script the kernel reads to find its interpreter.
const headSize = 256

// Check returns what would keep any user from starting a program, as far as this user can see it.
func Check(name string) error {
	path, err := exec.LookPath(name)
	if err == nil {
		return checkScript(head(path))
	}
	info, statErr := os.Stat(name)
	if errors.Is(statErr, fs.ErrPermission) || statErr == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
		return nil
	}
	return explainMode(errors.Unwrap(err), name)
}

// Explain returns a more exact error for one of [exec.Cmd.Start], or else the same.
func Explain(err error) error {
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || failed.Op != "fork/exec" {
		return err
	}
	if failed.Err != syscall.ENOENT && failed.Err != syscall.ENOEXEC {
		return explainMode(err, failed.Path)
	}
	text := head(failed.Path)
	if cause := checkScript(text); cause != nil {
		return fmt.Errorf("%s cannot be run: %w", failed.Path, cause)
	}
	switch binary := strings.HasPrefix(text, "\x7fELF"); {
	case binary && failed.Err == syscall.ENOENT:
		return fmt.Errorf("%w; the program is there, so its dynamic loader or its working directory is missing", err)
	case !binary && failed.Err == syscall.ENOEXEC:
		return fmt.Errorf("%w; a script must begin with a line such as #!/bin/sh", err)
	}
	return err
}

// explainMode adds the remedy to a denied permission if nobody may execute the file.
func explainMode(err error, path string) error {
	info, statErr := os.Stat(path)
	if errors.Is(err, fs.ErrPermission) && statErr == nil && info.Mode().IsRegular() && info.Mode()&0o111 == 0 {
		return fmt.Errorf("%w; make the file executable with chmod +x", err)
	}
	return err
}

// checkScript judges the first line of a program, if that is a script.
func checkScript(text string) error {
	line, _, _ := strings.Cut(text, "\n")
	if strings.HasPrefix(line, "\ufeff#!") {
		return errors.New("it begins with a byte order mark; save it without one")
	}
	line, script := strings.CutPrefix(line, "#!")
	words := strings.Fields(line)
	if !script || len(words) == 0 || !filepath.IsAbs(words[0]) {
		return nil
	}
	if strings.HasSuffix(line, words[0]+"\r") {
		return errors.New("its lines end with CRLF; save it with LF")
	}
	if _, err := os.Stat(words[0]); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("its interpreter %q is missing on this host or in this image", words[0])
	}
	return nil
}

// head returns the beginning of a file, as far as it can be read.
func head(path string) string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, headSize))
	return string(b)
}
