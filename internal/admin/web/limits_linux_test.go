package web

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const scrape = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"

// serveTwoHosts allows 127.0.0.1 and 127.0.0.2, and returns the server's address.
func serveTwoHosts(t *testing.T) string {
	allow := networks("127.0.0.1/32", "127.0.0.2/32")
	return strings.TrimPrefix(serve(t, &Server{Allow: allow, Metrics: metrics("m")}), "http://")
}

func TestHeldConnectionsDoNotKeepOutAScraper(t *testing.T) {
	for _, c := range []struct{ name, from, first string }{
		{"kept alive, from outside", "127.0.0.3", scrape},
		{"silent, from outside", "127.0.0.3", ""},
		{"kept alive, from an allowed host", "127.0.0.2", scrape},
		{"silent, from the scraper's host", "127.0.0.1", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.Until(t, "a scrape need not wait for the timeout of the held connections", func() (bool, string) {
				addr := serveTwoHosts(t)
				testenv.HoldConns(t, c.from, addr, 3*maxConns, []byte(c.first))
				client := http.Client{Timeout: headerTimeout / 2}
				resp, err := client.Get("http://" + addr + "/metrics")
				if os.IsTimeout(err) { // the machine may have stood still
					return false, err.Error()
				} else if err != nil {
					t.Fatal(err)
				}
				resp.Body.Close()
				if resp.StatusCode != http.StatusOK {
					t.Error(resp.Status)
				}
				return true, ""
			})
		})
	}
}

func TestOutsidersGetFewResponsesAndKeepNoConnection(t *testing.T) {
	addr := serveTwoHosts(t)
	responses, began := 0, time.Now()
	for i := range 200 {
		conn := testenv.DialFrom(t, "127.0.0.3", addr)
		io.WriteString(conn, []string{scrape, "OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n"}[i%2])
		if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
			responses++
		}
		if !testenv.ClosedWithin(conn, 2*time.Second) {
			t.Fatal("the connection stays open")
		}
	}
	if most := 10 * (int(time.Since(began).Seconds()) + 1); responses == 0 || responses > most {
		t.Errorf("%d responses, want 1 to %d", responses, most)
	}
}
