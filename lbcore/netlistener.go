package lbcore

import (
	"fmt"
	"net"
	"slices"
)

// netListeners has the Proxy's own descriptor for each of FrontendConfig.NetListeners.
type netListeners map[net.Listener]int

// resolve appends the descriptors of each frontend's NetListeners to its Listeners. It reuses the descriptors in known,
// and duplicates those of new listeners. It returns the map that is to replace known.
func (known netListeners) resolve(set []FrontendConfig) (netListeners, error) {
	next := netListeners{}
	for i, c := range set {
		for _, l := range c.NetListeners {
			fd, err := known.descriptor(l, next)
			if err != nil {
				known.discard(next)
				return nil, fmt.Errorf("frontend %q: %w", c.Name, err)
			}
			next[l] = fd
			set[i].Listeners = append(slices.Clip(set[i].Listeners), fd)
		}
	}
	return next, nil
}

func (known netListeners) descriptor(l net.Listener, next netListeners) (int, error) {
	if _, twice := next[l]; twice {
		return 0, fmt.Errorf("the listener at %v is given twice", l.Addr())
	}
	if fd, ok := known[l]; ok {
		return fd, nil
	}
	return duplicate(l.(*net.TCPListener))
}

// discard closes the descriptors that are in next but not in known. It is called if the new frontends are rejected.
func (known netListeners) discard(next netListeners) {
	for l, fd := range next {
		if _, ok := known[l]; !ok {
			closeDescriptor(fd)
		}
	}
}
