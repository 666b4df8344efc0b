package testenv

import (
	"io"
	"net"
	"runtime"
	"syscall"
)

// AskAs sends a request to a unix socket as another user in root's group, and returns all of the response. It needs root.
func AskAs(uid int, socket, request string) (string, error) {
	runtime.LockOSThread() // the raw calls change only this thread
	defer runtime.UnlockOSThread()
	if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, 0, uintptr(uid), 0); errno != 0 {
		return "", errno
	}
	defer syscall.RawSyscall(syscall.SYS_SETRESUID, 0, 0, 0)
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, request); err != nil {
		return "", err
	}
	response, err := io.ReadAll(conn)
	return string(response), err
}
