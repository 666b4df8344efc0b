package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
)

// machine is a computer that QEMU emulates.
type machine struct{ program, board, processor, console string }

// machines has one for each GOARCH. Their processors lack the vector and pointer extensions that are slow to emulate.
var machines = map[string]machine{
	"amd64": {"qemu-system-x86_64", "pc", "Westmere", "ttyS0"},
	"arm64": {"qemu-system-aarch64", "virt", "cortex-a72", "ttyAMA0"},
}

// boot runs a guest to its end, and prints its console.
func (m machine) boot(ctx context.Context, kernel, initrd string) error {
	cmd := exec.CommandContext(ctx, m.program, "-machine", m.board, "-cpu", m.processor, "-m", "3G", "-accel", "tcg",
		"-icount", "shift=0,sleep=off", // an instruction takes a nanosecond, and idle time is skipped
		"-nodefaults", "-nic", "none", "-display", "none", "-serial", "stdio", "-no-reboot", "-kernel", kernel, "-initrd", initrd,
		"-append", "console="+m.console+" loglevel=3 panic=-1 oops=panic mitigations=off norandmaps init_on_alloc=0 cryptomgr.notests")
	cmd.Stderr = os.Stderr
	console, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	return errors.Join(follow(console, os.Stdout), cmd.Wait())
}

var (
	errFailed   = errors.New("a test or command has failed")
	errNoResult = errors.New("the machine has ended without a result")
)

// follow copies a console to out, and returns the result that init.sh has printed there.
func follow(console io.Reader, out io.Writer) error {
	result := errNoResult
	for lines := bufio.NewReader(console); ; {
		line, err := lines.ReadString('\n')
		switch line = strings.ReplaceAll(line, "\r", ""); line {
		case "guest: passed\n":
			result = nil
		case "guest: failed\n":
			result = errFailed
		default:
			io.WriteString(out, line)
		}
		if err != nil {
			return result
		}
	}
}
