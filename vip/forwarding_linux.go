package vip

import (
	"os"
	"path"
	"strings"
)

// ipv6Settings are the kernel's IPv6 settings for each interface of one network namespace.
type ipv6Settings struct {
	dir *os.Root // nil: the kernel has no IPv6, or /proc is not mounted
}

// openIPv6Settings opens the settings of the calling thread's network namespace. Any thread may read them afterwards.
func openIPv6Settings() ipv6Settings {
	dir, _ := os.OpenRoot("/proc/sys/net/ipv6/conf")
	return ipv6Settings{dir}
}

// forwards reports whether an interface forwards IPv6 packets now. The setting force_forwarding exists from Linux 6.17.
func (s ipv6Settings) forwards(device string) bool {
	if s.dir == nil {
		return false
	}
	for _, setting := range []string{"forwarding", "force_forwarding"} {
		if value, err := s.dir.ReadFile(path.Join(device, setting)); err == nil && strings.TrimSpace(string(value)) != "0" {
			return true
		}
	}
	return false
}

func (s ipv6Settings) Close() error {
	if s.dir == nil {
		return nil
	}
	return s.dir.Close()
}
