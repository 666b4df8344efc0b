//go:build !linux

package main

import "github.com/tandem-lb/tandem/internal/lab"

func runCommand([]string) int { return exitWith(lab.Preflight()) }
