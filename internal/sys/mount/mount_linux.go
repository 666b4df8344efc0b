package mount

import "golang.org/x/sys/unix"

// Of returns the state of a file. Linux tells it since 5.8.
func Of(path string) State {
	var st unix.Statx_t
	switch err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_TYPE|unix.STATX_NLINK, &st); {
	case err != nil, st.Attributes&unix.STATX_ATTR_MOUNT_ROOT == 0, st.Mode&unix.S_IFMT != unix.S_IFREG:
		return Plain
	case st.Nlink == 0:
		return Replaced
	}
	return Single
}
