package lbcore_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"
)

func TestHTTP3ResponsesWithoutABodyKeepTheirLength(t *testing.T) {
	var at string
	newTestbed(t, one(httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack() // net/http would correct these heads
		if err != nil {
			return
		}
		defer c.Close()
		fmt.Fprintf(c, "HTTP/1.1 %s X\r\nConnection: close\r\n", r.Header.Get("Status"))
		if n := r.Header.Get("Length"); n != "" {
			fmt.Fprintf(c, "Content-Length: %s\r\n", n)
		}
		fmt.Fprint(c, "\r\n")
	})), withHTTP3(t, &at))
	client := h3Client(t)
	for _, c := range []struct{ method, status, length, want string }{
		{"GET", "304", "5", "5"},
		{"GET", "304", "", ""},
		{"GET", "204", "5", ""},
		{"GET", "204", "", ""},
		{"HEAD", "200", "5", "5"},
		{"HEAD", "200", "", ""},
		{"HEAD", "304", "5", "5"},
	} {
		req, _ := http.NewRequest(c.method, "https://"+at, nil)
		req.Header.Set("Status", c.status)
		req.Header.Set("Length", c.length)
		resp, err := client.Do(req)
		if err != nil {
			t.Errorf("%v: %v", c, err)
			continue
		}
		body, err := io.ReadAll(resp.Body)
		if got := resp.Header.Get("Content-Length"); err != nil || len(body) > 0 || got != c.want || fmt.Sprint(resp.StatusCode) != c.status {
			t.Errorf("%v: %s with length %q and body %q: %v", c, resp.Status, got, body, err)
		}
	}
}
