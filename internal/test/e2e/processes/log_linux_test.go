package processes

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// logPipe is a balancer's standard error. Its reader can stall, as a log driver does.
type logPipe struct {
	r, w   *os.File
	tail   *testsite.Tail
	copied chan struct{}
}

const pipeSize = 4096

// startLogged starts tandem with a pipe as its standard output and error.
func startLogged(s *rig.Site, host string, args ...string) *logPipe {
	s.T.Helper()
	r, w, err := os.Pipe()
	if err == nil {
		_, err = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, pipeSize)
	}
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { r.Close(); w.Close() })
	p := &logPipe{r: r, w: w, tail: new(testsite.Tail)}
	s.Logs[host] = p.tail
	p.resume()
	if s.Procs[host], err = s.Hosts[host].Start(lab.Command{Path: s.Exe(host), Args: args, Stdout: w, Stderr: w}); err != nil {
		s.T.Fatal(err)
	}
	return p
}

func (p *logPipe) resume() {
	p.r.SetReadDeadline(time.Time{})
	p.copied = make(chan struct{})
	go func() {
		defer close(p.copied)
		io.Copy(p.tail, p.r)
	}()
}

// stall stops the reader, and returns when the pipe is full.
func stall(s *rig.Site, p *logPipe) {
	p.r.SetReadDeadline(time.Unix(1, 0))
	<-p.copied
	go func() {
		for range pipeSize {
			p.w.WriteString("\n")
		}
	}()
	s.Until("the pipe is full", func() (bool, string) {
		n, err := unix.IoctlGetInt(int(p.w.Fd()), unix.TIOCINQ)
		return n == pipeSize, fmt.Sprint(n, err)
	})
}

// sendEvents sends user events to a control socket, and returns how many were taken. Each is a line of the log, and
// some 1,500 fill its queue. They are sent side by side, since on a busy machine each waits for several processes.
func sendEvents(socket string) int {
	const senders, each = 16, 32
	c := rig.HTTPAt(socket)
	defer c.CloseIdleConnections()
	var taken atomic.Int64
	var wg sync.WaitGroup
	for range senders {
		wg.Go(func() {
			for range each {
				resp, err := c.Post("http://lb/v1/event", "", strings.NewReader(`{"name": "`+strings.Repeat("e", 64)+`"}`))
				if err != nil {
					return
				}
				io.Copy(io.Discard, resp.Body)
				if resp.Body.Close(); resp.StatusCode == http.StatusOK {
					taken.Add(1)
				}
			}
		})
	}
	wg.Wait()
	return int(taken.Load())
}

func TestAFullLogPipeStopsNothing(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	path := filepath.Join(t.TempDir(), "tandem.toml")
	if err := os.WriteFile(path, []byte(rig.PairConf("")+`backends = ["192.168.42.21:3000", "192.168.42.22:3000"]`), 0o600); err != nil {
		t.Fatal(err)
	}
	app := func(host string) { s.Start(host, "webapp", "--name", host) }
	app("web1")
	app("web2")
	pipes := map[string]*logPipe{}
	for _, lb := range rig.Balancers {
		pipes[lb] = startLogged(s, lb, "lb", "--config", path)
	}
	s.UntilServedBy("web1", "web2")
	active := s.UntilOwnedBy("")
	s.UntilFit(rig.Other(active))
	for _, p := range pipes {
		stall(s, p)
	}
	began := time.Now()
	var st struct {
		Config    struct{ Loaded, Refused int }
		Processes []struct {
			LogDropped int `json:"log_dropped"`
		}
	}

	s.Must(rig.AppendTo(path, "\nmin_backends = 1\n"))
	s.Signal(active, syscall.SIGHUP)
	s.Until("the reload is done", func() (bool, string) {
		err := s.GetJSON(active, "/v1/status", &st)
		return st.Config.Loaded == 1, fmt.Sprintf("%+v, %v", st.Config, err)
	})
	s.UntilOwnedBy(active) // it still answers ARP

	active = s.Move(active)
	s.UntilOwnedBy(active)
	s.UntilDrained(rig.Other(active))
	if most := s.MostOwners(began); most > 1 {
		t.Errorf("the VIP had %d owners at once", most)
	}

	s.Signal("web2", syscall.SIGKILL)
	s.Until("web2 is down", func() (bool, string) {
		now, err := s.Status(active)
		return err == nil && now.Pools[0].Backends[1].State == "down", fmt.Sprint(now.Pools, err)
	})
	app("web2")
	s.UntilServedBy("web1", "web2")

	socket, err := s.Hosts[active].File("/run/tandem/control.sock")
	if err != nil {
		t.Fatal(err)
	}
	events := 0
	s.Until("the status counts dropped lines", func() (bool, string) {
		events += sendEvents(socket)
		err, dropped := s.GetJSON(active, "/v1/status", &st), 0
		for _, p := range st.Processes {
			dropped += p.LogDropped
		}
		return dropped > 0, fmt.Sprintf("none after %d events, %v", events, err)
	})
	if out, err := s.Tandem(active, "status"); !strings.Contains(out, active+" has dropped ") {
		t.Errorf("status does not mention the dropped lines: %s%v", out, err)
	}
	pipes[active].resume()
	s.Until("the log reports the dropped lines", func() (bool, string) {
		last := strings.Join(pipes[active].tail.Last(300), "\n")
		return strings.Contains(last, "log lines were dropped"), last
	})

	s.Signal(rig.Other(active), syscall.SIGTERM) // its pipe is still full
	if err := s.Ended(rig.Other(active)); err != nil {
		t.Error(err)
	}
}

func TestAFullLogPipeStopsNeitherAnAgentNorItsApp(t *testing.T) {
	s := rig.NewSite(t)
	s.StartLB("lb1")
	gate := filepath.Join(t.TempDir(), "gate")
	p := startLogged(s, "web1", "agent", "--pool", "web", "--port", "3000", "--join", "192.168.42.11", "--", "/bin/sh", "-c",
		`until [ -e "$1" ]; do sleep 0.05; done; yes | head -n 300000; exec "$0" webapp --name web1`, os.Getenv(rig.BinaryVar), gate)
	stall(s, p)
	if err := os.WriteFile(gate, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	s.UntilServedBy("web1")
	s.Signal("web1", syscall.SIGTERM)
	if err := s.Ended("web1"); err != nil {
		t.Error(err)
	}
}
