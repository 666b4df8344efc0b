// Guest runs tests on another Linux kernel, in a machine that QEMU emulates. Run it at the top of the repository:
//
//	go run ./internal/test/guest [flags] [packages] [-- flags of the test programs]
//
// The guest has no network card and no disk, and needs neither KVM nor root. Its files are in memory: a few programs of
// Debian 12, the kernel's modules, the repository, and tandem and the tests, which the host compiles. It has no Go. Its
// clock counts instructions, so a busy host makes it slow but not late.
//
// The host needs Debian's apt, and the packages cpio, kmod and qemu-system-x86 or qemu-system-arm. Downloads are kept in
// tandem-guest in the user's cache folder; remove that to get newer ones.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// job is what one guest does.
type job struct {
	arch      string
	suite     string   // whose kernel it boots, unless kernel is set
	kernel    []string // packages or folders
	tandem    string   // "": it is built
	script    string
	packages  []string
	testFlags []string
}

func main() {
	var j job
	flag.StringVar(&j.arch, "arch", "amd64", "the guest's processor: amd64 or arm64")
	flag.StringVar(&j.suite, "suite", programsSuite, "boot the kernel of this release of Debian")
	flag.Func("kernel", "boot the kernel in this .deb, or in this folder with an unpacked package; repeat it if the modules are apart", func(path string) error {
		j.kernel = append(j.kernel, path)
		return nil
	})
	flag.StringVar(&j.tandem, "tandem", "", "test this program, and not the one of the sources")
	flag.StringVar(&j.script, "sh", "", "run this shell command before the tests, such as 'tandem demo'")
	timeout := flag.Duration("timeout", time.Hour, "give up after this long, by the host's clock")
	flag.Parse()
	j.packages = flag.Args()
	if i := slices.Index(j.packages, "--"); i >= 0 {
		j.packages, j.testFlags = j.packages[:i], j.packages[i+1:]
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, *timeout)
	defer cancel()
	if err := j.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "guest:", errors.Join(err, ctx.Err()))
		os.Exit(1)
	}
}

func (j job) run(ctx context.Context) error {
	m, known := machines[j.arch]
	if !known {
		return fmt.Errorf("-arch is amd64 or arm64, not %q", j.arch)
	}
	if len(j.packages) == 0 && j.script == "" {
		return errors.New("name the packages to test, or a command with -sh")
	}
	dir, err := os.MkdirTemp("", "tandem-guest-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	programs, err := cached("programs-"+j.arch+"-"+strings.Join(programPackages, "+"), func(to string) error { return packPrograms(ctx, j.arch, to) })
	if err != nil {
		return err
	}
	kernel := filepath.Join(dir, "kernel")
	if len(j.kernel) > 0 {
		err = packKernel(ctx, j.kernel, kernel)
	} else {
		kernel, err = cached("kernel-"+j.arch+"-"+j.suite, func(to string) error { return packDebiansKernel(ctx, j.suite, j.arch, to) })
	}
	if err != nil {
		return err
	}
	tests := filepath.Join(dir, "tests")
	if err := j.packTests(ctx, tests); err != nil {
		return err
	}
	initrd := filepath.Join(dir, "initrd")
	if err := joinArchives(initrd, programs, kernel, tests); err != nil {
		return err
	}
	return m.boot(ctx, filepath.Join(kernel, imageName), initrd)
}

// output runs a program on the host. An error has what it has complained of.
func output(cmd *exec.Cmd) (string, error) {
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, &complaints)
	}
	return strings.TrimSpace(string(out)), nil
}

// shell runs a script on the host, with args as $1 and so on.
func shell(ctx context.Context, script string, args ...string) error {
	_, err := output(exec.CommandContext(ctx, "bash", append([]string{"-e", "-o", "pipefail", "-c", script, "bash"}, args...)...))
	return err
}
