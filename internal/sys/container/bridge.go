package container

import (
	"slices"
	"strings"
)

// guestBridges begin the names of the interfaces that lead only to this host's containers and virtual machines.
var guestBridges = []string{"docker", "br-", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr"}

// IsBridge reports whether the name of an interface is that of a bridge for containers or virtual machines.
func IsBridge(name string) bool {
	return slices.ContainsFunc(guestBridges, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// BridgesLast moves such bridges to the end of a list of interfaces.
func BridgesLast[T any](all []T, name func(T) string) []T {
	var others, bridges []T
	for _, i := range all {
		if IsBridge(name(i)) {
			bridges = append(bridges, i)
		} else {
			others = append(others, i)
		}
	}
	return append(others, bridges...)
}
