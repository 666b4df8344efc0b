package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// The guest's files come from three archives: programs, kernel and tests. Each has a folder on the host, with these names in it.
const (
	rootName    = "root" // the files, until they are packed
	archiveName = "files.cpio"
	imageName   = "vmlinuz"
)

// programsSuite is the release of Debian whose programs every guest has.
const programsSuite = "bookworm"

// programPackages have what the tests start.
var programPackages = []string{"busybox", "dash", "coreutils", "util-linux", "kmod", "netbase", "nftables", "iproute2", "bird2", "keepalived"}

//go:embed init.sh
var initScript []byte

func packPrograms(ctx context.Context, arch, dir string) error {
	apt, root := filepath.Join(dir, "apt"), filepath.Join(dir, rootName)
	defer os.RemoveAll(apt)
	debs, err := download(ctx, apt, programsSuite, arch, programPackages...)
	if err != nil {
		return err
	}
	if err := errors.Join(unpack(ctx, debs, root), os.RemoveAll(root+"/usr/share")); err != nil {
		return err
	}
	return pack(ctx, dir)
}

func packDebiansKernel(ctx context.Context, suite, arch, dir string) error {
	apt := filepath.Join(dir, "apt")
	defer os.RemoveAll(apt)
	debs, err := download(ctx, apt, suite, arch, "linux-image-"+arch)
	if err != nil {
		return err
	}
	return packKernel(ctx, slices.DeleteFunc(debs, func(deb string) bool { return !strings.HasPrefix(filepath.Base(deb), "linux-image-") }), dir)
}

// packKernel takes the image, and the modules that need no hardware. Compressed ones stay so; modprobe reads them.
func packKernel(ctx context.Context, packages []string, dir string) error {
	all := filepath.Join(dir, "unpacked")
	defer os.RemoveAll(all)
	if err := unpack(ctx, packages, all); err != nil {
		return err
	}
	modules, images := glob(all, "usr/lib/modules/*"), glob(all, "boot/vmlinuz*", "usr/lib/modules/*/vmlinuz")
	if len(modules) != 1 || len(images) == 0 {
		return fmt.Errorf("%v must hold one kernel, but there are %d images and %d folders of modules", packages, len(images), len(modules))
	}
	root := filepath.Join(dir, rootName)
	for _, from := range glob(modules[0], "modules.*", "kernel/net", "kernel/lib", "kernel/crypto", "kernel/drivers/net/*.ko*", "kernel/drivers/net/bonding") {
		to := root + strings.TrimPrefix(from, all)
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.Rename(from, to)); err != nil {
			return err
		}
	}
	if err := shell(ctx, `cp "$1" "$2"; /sbin/depmod --basedir "$3/usr" "$4"`, images[0], filepath.Join(dir, imageName), root, filepath.Base(modules[0])); err != nil {
		return err
	}
	return pack(ctx, dir)
}

// packTests packs the repository, the programs that are built from it, and the script /job that starts them.
func (j job) packTests(ctx context.Context, dir string) error {
	root := filepath.Join(dir, rootName)
	if err := shell(ctx, `mkdir -p "$1/src" "$1/usr/bin"; tar -c --exclude='./.git' . | tar -x -C "$1/src"`, root); err != nil {
		return err
	}
	goTool := func(args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Env = append(os.Environ(), "GOOS=linux", "GOARCH="+j.arch, "CGO_ENABLED=0")
		return output(cmd)
	}
	var err error
	if j.tandem != "" {
		err = shell(ctx, `cp "$1" "$2"`, j.tandem, root+"/usr/bin/tandem")
	} else { // unlike go build, go run caches the linked program
		_, err = goTool("run", "-exec", "cp", "./cmd/tandem", root+"/usr/bin/tandem")
	}
	if err != nil {
		return err
	}
	script := ""
	for _, name := range []string{"TANDEM_TEST_REQUIRE", "TANDEM_TEST_TIER"} {
		script += "export " + name + "=" + quote(os.Getenv(name)) + "\n"
	}
	if j.script != "" {
		script += quote("run", ".", "sh", "-c", j.script) + "\n"
	}
	for _, pattern := range j.packages {
		folders, err := goTool("list", "-f", "{{if or .TestGoFiles .XTestGoFiles}}.{{slice .Dir (len .Module.Dir)}}{{end}}", pattern)
		if err != nil {
			return err
		}
		if folders == "" {
			return fmt.Errorf("%s has no tests", pattern)
		}
		for folder := range strings.FieldsSeq(folders) {
			program := filepath.Join("/src", folder, filepath.Base(folder)+".test")
			if _, err := goTool("test", "-c", "-ldflags=-s", "-o", root+program, folder); err != nil {
				return err
			}
			script += quote(append([]string{"run", folder, program}, j.testFlags...)...) + "\n"
		}
	}
	if err := errors.Join(os.WriteFile(root+"/job", []byte(script), 0o644), os.WriteFile(root+"/init", initScript, 0o755)); err != nil {
		return err
	}
	return pack(ctx, dir)
}

// quote makes a shell read these words as they are.
func quote(words ...string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
	}
	return strings.Join(quoted, " ")
}

func glob(dir string, patterns ...string) (all []string) {
	for _, p := range patterns {
		found, _ := filepath.Glob(filepath.Join(dir, p)) // it fails only for a malformed pattern
		all = append(all, found...)
	}
	return all
}

// unpack puts the files of packages or folders below root, where /bin, /sbin and /lib are links into /usr.
func unpack(ctx context.Context, packages []string, root string) error {
	return shell(ctx, `root=$1; shift
		for d in bin sbin lib; do mkdir -p "$root/usr/$d"; ln -s "usr/$d" "$root/$d"; done
		for p; do
			if [[ -d $p ]]; then tar -c -C "$p" .; else dpkg-deb --fsys-tarfile "$p"; fi | tar -x --keep-directory-symlink -C "$root"
		done`, append([]string{root}, packages...)...)
}

// pack replaces a folder's files by their archive.
func pack(ctx context.Context, dir string) error {
	root := filepath.Join(dir, rootName)
	defer os.RemoveAll(root)
	return shell(ctx, `cd "$1"; chmod -R a+rX .; find . -print0 | cpio --create --null --format=newc --owner=0:0 --io-size=65536 > "../$2"`, root, archiveName)
}

// joinArchives writes the archives of these folders into one file. The kernel unpacks one after the other.
func joinArchives(path string, dirs ...string) (err error) {
	all, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, all.Close()) }()
	for _, dir := range dirs {
		part, err := os.Open(filepath.Join(dir, archiveName))
		if err != nil {
			return err
		}
		_, err = io.Copy(all, part)
		if err := errors.Join(err, part.Close()); err != nil {
			return err
		}
	}
	return nil
}
