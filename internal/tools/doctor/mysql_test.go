package doctor

import (
	"io"
	"net"
	"strings"
	"testing"
)

func TestABareCheckOfMySQLIsReported(t *testing.T) {
	const greets = "\x07\x00\x00\x00\x0a8.4.0\x00"
	for _, tc := range []struct {
		name, sends, want string
		logsIn            bool
	}{
		{"denies access", greets + "\x03\x00\x00\x02\xff\x15\x04", "warning mysql-bare-check", true},
		{"does not allow the host", "\x03\x00\x00\x00\xff\x6a\x04", "warning mysql-bare-check", false},
		{"has blocked the host", "\x03\x00\x00\x00\xff\x69\x04", "error mysql-blocked", false},
		{"SSH", "SSH-", "", false},
		{"silent", "", "", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			received := make(chan []byte, 1)
			go func() {
				defer close(received)
				if c, err := ln.Accept(); err == nil {
					defer c.Close()
					_, _ = io.WriteString(c, tc.sends)
					b, _ := io.ReadAll(c)
					received <- b
				}
			}()
			got := ""
			for _, f := range Check(Facts{MySQL: mysqlServers(t.Context(), []BareCheck{{"db", "127.0.0.1", uint16(ln.Addr().(*net.TCPAddr).Port)}})}) {
				if strings.HasPrefix(f.ID, "mysql") {
					got += f.Level + " " + f.ID
				}
			}
			if sent := <-received; got != tc.want || len(sent) > 0 != tc.logsIn {
				t.Errorf("found %q, want %q; the server got %q", got, tc.want, sent)
			}
		})
	}
}
