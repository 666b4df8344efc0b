// Package systemd has Tandem's units and their users, for 'tandem init' on a machine without the package.
package systemd

import "embed"

// Files has the units, and sysusers.conf.
//
//go:embed *.service sysusers.conf
var Files embed.FS
