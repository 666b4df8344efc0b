package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tandem-lb/tandem/internal/sys/mount"
)

// deniedRemedy says what to do about a file that this process may not read; "" for any other error. Root meets that, too:
// a balancer gives up the right to read every file, and a container may never have had it.
func deniedRemedy(err error) string {
	tried, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(err, fs.ErrPermission) {
		return ""
	}
	path, root := tried.Path, os.Geteuid() == 0
	const why = "Tandem runs as root, but without the right to read the files of other users; "
	switch mounted := mount.Of(path) != mount.Plain; {
	case root && mounted:
		return why + "on the host, give the file that is mounted here to this container's root: chown root FILE"
	case root:
		return why + "give it to root, on the host if it is mounted from there: chown root " + obstacle(path)
	case mounted:
		return fmt.Sprintf("on the host, let this container's group read the file that is mounted here: "+
			"sudo chgrp %d FILE, sudo chmod 640 FILE", os.Getegid())
	}
	return "run this as root, or let a group of this user read the file: chgrp GROUP " + path + ", chmod 640 " + path
}

// obstacle returns the folder on the way to a file that this process may not enter, or else the file.
func obstacle(path string) string {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrPermission) && filepath.Dir(path) != path {
		return obstacle(filepath.Dir(path))
	}
	return path
}
