package delivery

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

// suite is the release of Debian.
const suite = "bookworm"

// bare lists the packages that a bare system has beyond Debian's minimum. Machines made by Debian's installer or from a
// Vagrant box have them, too.
const bare = "systemd,systemd-sysv,dbus,iproute2,iputils-ping,procps,ca-certificates,curl,nftables,sudo"

// furniture lists the packages that other documents than the README expect: a pair with keepalived and HAProxy, hosts
// for Ansible, a clone, a Docker client, rpm, a mail server.
const furniture = "keepalived haproxy psmisc openssh-server openssh-client python3-apt ansible-core git docker-compose rpm postfix"

// furnish installs them in the second layer, and disables the services that Debian has enabled. It removes apt's lists,
// which each later apt would read.
const furnish = `export DEBIAN_FRONTEND=noninteractive
apt-get update -qq; apt-get install -qq --no-install-recommends ` + furniture + `; apt-get clean; rm -rf /var/lib/apt/lists/*
systemctl disable keepalived haproxy postfix
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
echo 'StrictHostKeyChecking no' > /root/.ssh/config`

// bareSystems are in memory. On a disk, dpkg's calls of fsync would take minutes.
var bareSystems struct {
	sync.Once
	dir  string // empty: not created yet
	made bool
}

// The parts that all tests need are made first, both at the same time: the systems wait for downloads, the release for
// the compiler. (Go runs tests in the order of their files' names, and those that are not parallel before the others.)
// A test that runs alone makes what it needs.
func TestBareSystemsAndTheReleaseAreMade(t *testing.T) {
	asked(t)
	t.Run("systems", func(t *testing.T) { t.Parallel(); furnishedSystem(t) })
	t.Run("release", func(t *testing.T) {
		t.Parallel()
		theRelease(t)
		if testenv.CurrentTier() != testenv.Full {
			return
		}
		// The README's release has a build cache that ends with its test. What is compiled here serves the next run, too.
		run(t, theSource(t), []string{"GOGC=off", "GOMEMLIMIT=1GiB"}, "go", "run", "./deploy/release", t.TempDir(), "arm64")
	})
}

// bareSystem returns the single layer of the root file system of all machines.
func bareSystem(t *testing.T) []string {
	t.Helper()
	return furnishedSystem(t)[1:]
}

// furnishedSystem returns both layers, the upper one first. They are made once for all tests.
func furnishedSystem(t *testing.T) []string {
	t.Helper()
	if os.Geteuid() != 0 {
		testenv.Missing(t, "root, to boot systems")
	}
	need(t, "mmdebstrap", "mmdebstrap")
	need(t, "systemd-nspawn", "systemd-container")
	s := &bareSystems
	s.Do(func() {
		dir, err := os.MkdirTemp("", "tandem-bare-") // TestMain removes it
		if err == nil {
			err = unix.Mount("tandem", dir, "tmpfs", 0, "size=6g,mode=755")
		}
		if err != nil {
			t.Fatal(err)
		}
		s.dir = dir
		loadLayers(t, dir)
		s.made = true
	})
	if !s.made {
		t.Fatal("there is no bare system; see the first test that wanted it")
	}
	return []string{filepath.Join(s.dir, "furnished"), filepath.Join(s.dir, "bare")}
}

// keptFor is how long the layers are kept in the user's cache folder. Then they are made again, with Debian's updates.
const keptFor = 7 * 24 * time.Hour

// loadLayers puts the layers into dir: from the cache, or else it makes them and replaces what the cache has.
func loadLayers(t *testing.T, dir string) {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	cache = filepath.Join(cache, "tandem-delivery")
	file := filepath.Join(cache, fmt.Sprintf("%x.tar", sha256.Sum256([]byte(suite+bare+furnish))))
	tar := func(args ...string) {
		run(t, dir, nil, "tar", append([]string{"--numeric-owner", "--xattrs", "--xattrs-include=*"}, args...)...)
	}
	if info, err := os.Stat(file); err == nil && time.Since(info.ModTime()) < keptFor {
		tar("-xpf", file)
		return
	}
	makeLayers(t, dir)
	if err := errors.Join(os.RemoveAll(cache), os.MkdirAll(cache, 0o700)); err != nil {
		t.Fatal(err)
	}
	tar("-cf", file+".new", "bare", "furnished")
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
}

func makeLayers(t *testing.T, dir string) {
	t.Helper()
	began, below := time.Now(), filepath.Join(dir, "bare")
	run(t, "", nil, "mmdebstrap", "--quiet", "--variant=minbase", "--include="+bare, suite, below)
	root := overlayOn(t, filepath.Join(dir, "furnished"), []string{below})
	defer unix.Unmount(root, unix.MNT_DETACH)
	run(t, "", nil, "chroot", root, "sh", "-ec", furnish)
	t.Logf("the systems took %v", time.Since(began).Round(time.Second))
}

// overlay creates a writable disk on top of layers, for one test, and returns its root.
func overlay(t *testing.T, name string, layers []string) (root string) {
	t.Helper()
	dir := filepath.Join(bareSystems.dir, fmt.Sprintf("%s-%s", strings.ReplaceAll(t.Name(), "/", "-"), name))
	root = overlayOn(t, filepath.Join(dir, "upper"), layers)
	t.Cleanup(func() {
		if err := unix.Unmount(root, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
		os.RemoveAll(dir)
	})
	return root
}

// overlayOn mounts layers with the folder upper on top. All changes go into upper.
func overlayOn(t *testing.T, upper string, layers []string) (root string) {
	t.Helper()
	root = filepath.Join(filepath.Dir(upper), "root")
	work := upper + ".work"
	for _, d := range []string{upper, work, root} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", strings.Join(layers, ":"), upper, work)
	if err := unix.Mount("overlay", root, "overlay", 0, options); err != nil {
		t.Fatal(err)
	}
	return root
}

// removeBare removes the bare systems after all tests.
func removeBare() {
	if bareSystems.dir != "" {
		unix.Unmount(bareSystems.dir, unix.MNT_DETACH)
		os.Remove(bareSystems.dir)
	}
}
