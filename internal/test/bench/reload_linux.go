package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

// A large file has this many backends, all of them one process. It also has this many rules, which match no
// request.
const (
	largeBackends = 2000
	largeRules    = 500
)

// writeLargeConf writes the nth version of a large file. Only one number differs between versions.
func writeLargeConf(dir string, n int) error {
	var b strings.Builder
	fmt.Fprintf(&b, "[control]\nsocket = %q\n[log]\nlevel = \"warn\"\n[[vip]]\naddress = %q\n", socketIn(dir), proxyVIP)
	fmt.Fprintf(&b, "[pool.web]\nretries = %d\ncheck = { http = \"/\", interval = \"60s\" }\nbackends = [", 1+n%2)
	b.WriteString(each(largeBackends, func(i int) string { return fmt.Sprintf("\"127.1.%d.%d:%d\", ", i/250, i%250+1, backendPort) }))
	fmt.Fprintf(&b, "]\n[[frontend]]\nlisten = \":%d\"\npool = \"web\"\n", proxyPort)
	b.WriteString(each(largeRules, func(i int) string {
		return fmt.Sprintf("[[frontend.rule]]\npath = [\"/app%d/\"]\npool = \"web\"\n", i)
	}))
	return os.WriteFile(filepath.Join(dir, "tandem.toml"), []byte(b.String()), 0o644)
}

func socketIn(dir string) string { return filepath.Join(dir, "control.sock") }

// reloading changes a large file again and again, and reloads it.
type reloading struct{ err error }

// run goes on until stop is set.
func (r *reloading) run(dir string, stop *atomic.Bool) {
	c := controlClient(dir, 20*time.Second)
	for n := 1; r.err == nil && !stop.Load(); n++ {
		next := time.Now().Add(time.Second)
		if r.err = writeLargeConf(dir, n); r.err == nil {
			r.err = reload(c)
		}
		for !stop.Load() && time.Now().Before(next) {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func reload(c *http.Client) error {
	resp, err := c.Post("http://tandem/v1/reload", "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || !strings.Contains(string(text), "1 change in effect")) {
		err = fmt.Errorf("a reload was answered with %s: %s", resp.Status, text)
	}
	return err
}
