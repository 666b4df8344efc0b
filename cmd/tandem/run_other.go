//go:build !linux

package main

import (
	"context"
	"errors"
	"net/netip"
	"os"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
)

// errNeedsLinux is the error of lb on this system. agent and demo have errors of their own.
var errNeedsLinux = errors.New(`this command needs Linux: VIPs, network namespaces and epoll are parts of its kernel.
On macOS or Windows run it in a Linux VM, in WSL 2, or in a container:
  docker run --rm -it --privileged -v "${PWD}:/src" -w /src golang:1.27 go run ./cmd/tandem demo`)

func runLB(*config.Config, string, config.Overrides) error { return errNeedsLinux }

func dropPrivileges() error { return nil }

func releaseAll(context.Context, string, []netip.Addr) ([]string, error) { return nil, errNeedsLinux }

func childCommands() []*cobra.Command { return nil }

func loadAsBalancer(file string) (*config.Config, error) {
	return config.LoadView(file, accepted.Draft)
}

func identity(*os.File) string { return "" }
