package certchain

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"sync"
)

// crypto/x509 reads the system's roots once in the life of a process. This file reads them from the same places, and
// again at a reload.

// Where Linux distributions keep their roots. The first bundle that exists counts, and all files in the directories.
var (
	rootBundles = []string{
		"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
		"/etc/pki/tls/cacert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
	}
	rootDirs = []string{"/etc/ssl/certs", "/etc/pki/tls/certs"}
)

// systemRoots is what this process has last read.
var systemRoots struct {
	sync.Mutex
	pool  *x509.CertPool // nil until the first use
	sum   string
	paths map[string]error // see rootFiles
}

// SystemRoots returns the system's roots, which the caller must not change. The pointer stays the same until
// [ReloadSystemRoots] finds other ones. Outside Linux it is nil, for which crypto/tls asks the system.
func SystemRoots() *x509.CertPool {
	systemRoots.Lock()
	defer systemRoots.Unlock()
	if systemRoots.pool == nil && runtime.GOOS == "linux" {
		readRootFiles().use()
	}
	return systemRoots.pool
}

// ReloadSystemRoots reads the roots again if this process uses them. If a bundle, a directory or a file that is still
// in one can no longer be read whole, it logs the error, and the former roots stay.
//
// A reload reads the roots even if the configuration is unchanged; an apply does so only if it has something to apply.
// A file that is cut off inside a certificate counts as unreadable. Emptying the file of a single root removes that
// root.
func ReloadSystemRoots(log *slog.Logger) {
	systemRoots.Lock()
	defer systemRoots.Unlock()
	if systemRoots.pool == nil {
		return
	}
	files := readRootFiles()
	for path, before := range systemRoots.paths {
		if err := files.paths[path]; damageOf(err) > damageOf(before) {
			log.Error("the system's root certificates were not read again; the former ones stay in use", "err", err)
			return
		}
	}
	if files.sum() != systemRoots.sum {
		files.use()
	}
}

// SystemRootsSum returns a digest of the roots that are on the disk now. It covers their permissions, since processes
// with fewer rights than the caller read them, too.
func SystemRootsSum() string { return readRootFiles().sum() }

// rootFiles is one reading of the roots.
type rootFiles struct {
	contents [][]byte
	modes    []fs.FileMode
	paths    map[string]error // the result for each bundle, directory and file that was tried
}

func readRootFiles() *rootFiles {
	bundles, dirs := rootBundles, rootDirs
	if name := os.Getenv("SSL_CERT_FILE"); name != "" {
		bundles = []string{name}
	}
	if list := os.Getenv("SSL_CERT_DIR"); list != "" {
		dirs = filepath.SplitList(list)
	}
	f := &rootFiles{paths: map[string]error{}}
	for _, dir := range dirs {
		f.paths[dir] = f.readDir(dir)
	}
	for _, name := range bundles {
		data, err := f.readFile(name)
		if err != nil {
			f.paths[name] = err
			continue
		}
		f.paths[name] = checkComplete(name, data)
		if len(data) == 0 { // unlike a single root, the bundle is never emptied on purpose
			f.paths[name] = fmt.Errorf("%s is empty", name)
		}
		break
	}
	return f
}

func (f *rootFiles) readDir(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	f.modes = append(f.modes, info.Mode())
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		if data, err := f.readFile(name); !errors.Is(err, fs.ErrNotExist) { // a root that was removed may leave a link behind
			f.paths[name] = cmp.Or(err, checkComplete(name, data))
		}
	}
	return err
}

func (f *rootFiles) readFile(name string) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	data, err := os.ReadFile(name)
	f.modes = append(f.modes, info.Mode())
	f.contents = append(f.contents, data)
	return data, err
}

var errCut = errors.New("ends in the middle of a certificate")

// damageOf ranks the result of reading a path by how much of it is lost: nothing, its end, or everything.
func damageOf(err error) int {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errCut):
		return 1
	}
	return 2
}

// checkComplete returns an error if a file ends inside a certificate, as it does after a write to a full disk.
func checkComplete(name string, data []byte) error {
	if bytes.LastIndex(data, []byte("-----BEGIN CERTIFICATE-----")) > bytes.LastIndex(data, []byte("-----END CERTIFICATE-----")) {
		return fmt.Errorf("%s %w", name, errCut)
	}
	return nil
}

// use makes these the roots of the process. It needs the lock of systemRoots.
func (f *rootFiles) use() {
	systemRoots.pool = x509.NewCertPool()
	for _, data := range f.contents {
		systemRoots.pool.AppendCertsFromPEM(data)
	}
	systemRoots.sum = f.sum()
	systemRoots.paths = f.paths
}

func (f *rootFiles) sum() string {
	h := sha256.New()
	fmt.Fprint(h, f.modes)
	for _, data := range f.contents {
		h.Write(data)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}
