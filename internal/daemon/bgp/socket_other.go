//go:build !linux

package bgp

import "github.com/tandem-lb/tandem/internal/config/settings"

func prepare(int, settings.Neighbour) error { return nil }
