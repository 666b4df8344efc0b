package check

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestAReasonHasNoSecretOfTheRequest(t *testing.T) {
	for name, respond := range map[string]func(*http.Request) string{
		"no response": func(*http.Request) string { return "" },
		"bad status":  func(*http.Request) string { return "HTTP/1.1 500 No\r\n\r\n" },
		"echo":        func(r *http.Request) string { return "GET " + r.RequestURI + " HTTP/1.1\r\n\r\n" },
		"query in the body": func(r *http.Request) string {
			return "HTTP/1.1 200 OK\r\n\r\nthere is no such page here: " + r.RequestURI
		},
		"header in the body": func(r *http.Request) string {
			return "HTTP/1.1 200 OK\r\n\r\nbad token " + strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			if c, err := l.Accept(); err == nil {
				defer c.Close()
				if r, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
					fmt.Fprint(c, respond(r))
				}
			}
		}()
		a, err := New(Question{Kind: HTTP, Path: "/health?token=SECRET-of-query", Expect: "fine", Headers: [][2]string{{"Authorization", "Bearer SECRET-of-header"}}})
		if err != nil {
			t.Fatal(err)
		}
		if err := a.Ask(t.Context(), l.Addr().(*net.TCPAddr).AddrPort(), nil); err == nil || strings.Contains(err.Error(), "SEC") || !strings.Contains(err.Error(), "/health") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := New(Question{Kind: HTTP, Path: "health?token=SECRET"}); err == nil || strings.Contains(err.Error(), "SECRET") {
		t.Errorf("a bad path: %v", err)
	}
}
