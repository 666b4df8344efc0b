// Package ipctest lets a test play the process at the other end of a connection of package ipc.
package ipctest
