package agent

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestTheSocketIsForItsGroupAndItsConnectionsAreBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := listenSocket(path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o660 {
		t.Errorf("%v, %v; want mode 0660", info, err)
	}
	accepted := make(chan net.Conn, maxSocketConns+1)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			accepted <- conn
		}
	}()
	for range maxSocketConns + 1 {
		conn, err := net.Dial("unix", path)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	var last net.Conn
	for range maxSocketConns {
		last = <-accepted
		defer last.Close()
	}
	select {
	case <-accepted:
		t.Fatal("one connection too many was accepted")
	case <-time.After(50 * time.Millisecond):
	}
	last.Close()
	(<-accepted).Close()
}
