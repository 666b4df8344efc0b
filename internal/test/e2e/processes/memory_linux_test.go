package processes

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const (
	memoryLimit = 512 << 20
	// slowTime is how long slow clients keep coming. Those of each kind come every slowInterval.
	slowTime     = 30 * time.Second
	slowInterval = 100 * time.Millisecond
	slowStreams  = 20  // requests on each connection of HTTP/2 and HTTP/3
	idleConns    = 300 // at each of the other ports
)

// Slow and never-reading clients of all protocols and idle connections at all other ports come together, while the
// active balancer has 512 MB. Without a budget they would take more.
func TestMemoryLimit(t *testing.T) {
	s := rig.NewSite(t)
	dir := t.TempDir()
	rig.TLSFile(t, filepath.Join(dir, "www.pem"), 1)
	rig.Write(t, filepath.Join(dir, "balancer.key"), rig.Key('a')+"\n")
	conf := rig.SlowAdverts(`
[cluster]
join = ["192.168.42.11", "192.168.42.12"]
balancer_key_file = "balancer.key"
[[vip]]
address = "192.168.42.42"
[[frontend]]
listen = ":80"
pool = "web"
[[frontend]]
listen = ":443"
pool = "web"
http3 = true
[frontend.tls]
certificates = ["www.pem"]
[pool.web]
backends = ["192.168.42.21:3000"]
[proxy]
timeout = "4s"
`)
	s.ServeEndless("web1")
	file := filepath.Join(dir, "tandem.toml")
	if group, err := testenv.NewMemoryCgroup(memoryLimit); err == nil {
		t.Cleanup(func() {
			_ = s.Machine("lb1").PowerOff() // if this fails, the cgroup stays busy
			s.Until("the cgroup is removed", func() (bool, string) { err := os.Remove(string(group)); return err == nil, fmt.Sprint(err) })
		})
		rig.Write(t, file, conf)
		s.StartIn(group, "lb1", "lb", "--config", file)
	} else {
		t.Logf("no cgroup, so the key sets the budget: %v", err)
		rig.Write(t, file, conf+fmt.Sprintln("max_memory_bytes =", memoryLimit/2))
		s.Start("lb1", "lb", "--config", file)
	}
	s.UntilOwnedBy("lb1")
	s.Start("lb2", "lb", "--config", file)
	s.UntilServedBy("web1")
	s.Until("lb2 is the backup", func() (bool, string) {
		st, err := s.Status("lb2")
		return err == nil && len(st.Groups) > 0 && st.Groups[0].State == "backup", fmt.Sprint(st, err)
	})
	before, _ := peakMemory(s, "lb1")

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	var last map[string]float64
	began := time.Now()
	tally := s.Load(func() {
		for _, port := range []uint16{1936, 7946, 7947} {
			for range idleConns {
				clients.Go(func() { holdIdle(s, ctx, port) })
			}
		}
		for _, protocol := range []int{1, 2, 3} {
			clients.Go(func() { behave(s, ctx, protocol) })
		}
		tick := time.NewTicker(slowInterval)
		defer tick.Stop()
		// On a busy machine the clients need longer to use the memory up.
		shedding := func() bool { return last["low"] == 1 && last["shed_connections_total"] > 0 }
		for i := 0; (time.Since(began) < slowTime || !shedding()) && time.Since(began) < testenv.Patience && !t.Failed(); i++ {
			for _, protocol := range []int{1, 2, 3} {
				clients.Go(func() { readSlowly(s, ctx, protocol, i%2 == 0) })
			}
			if i%5 == 0 {
				last = scrapeMemory(s)
			}
			<-tick.C
		}
	})
	after, peak := peakMemory(s, "lb1")
	t.Logf("the processes' peaks add up to %d MB; %v", peak>>20, last)
	if tally.Failed > 0 {
		t.Errorf("%d requests have failed: %v", tally.Failed, tally.Kinds)
	}
	if !slices.Equal(before, after) || peak > memoryLimit {
		t.Errorf("the processes were %v and are %v, with a peak of %d MB", before, after, peak>>20)
	}
	s.UntilOwnedBy("lb1")
	if st, err := s.Status("lb1"); err != nil || st.Groups[0].Epoch != 1 || s.MostOwners(began) != 1 {
		t.Errorf("the VIP has moved, or up to %d had it at once: %+v, %v", s.MostOwners(began), st.Groups, err)
	}
	if b := last["budget_bytes"]; b == 0 || b > memoryLimit/2 || last["low"] != 1 || last["shed_connections_total"] == 0 {
		t.Errorf("the metrics say %v", last)
	}
	if !strings.Contains(s.Logs["lb1"].String(), "memory is low") {
		t.Error("the log does not say that memory is low")
	}
}

// peakMemory returns a balancer's processes, and the sum of the most memory that each has had.
func peakMemory(s *rig.Site, lb string) (pids []int, sum int) {
	s.Each(lb, func(pid int, _ []string) {
		number, _, _ := strings.Cut(strings.TrimSpace(testsite.Status(fmt.Sprint("/proc/", pid), "VmHWM:")), " ")
		kib, err := strconv.Atoi(number)
		if err != nil {
			s.T.Errorf("the peak of process %d: %v", pid, err)
		}
		pids, sum = append(pids, pid), sum+kib<<10
	})
	slices.Sort(pids)
	return pids, sum
}

// clientOf returns a client that speaks that version of HTTP with the VIP, on connections of its own.
func clientOf(s *rig.Site, protocol int) (c *http.Client, url string, end func()) {
	insecure := &tls.Config{InsecureSkipVerify: true}
	if protocol == 3 {
		socket, err := s.Client.ListenPacket("udp", netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
		if err != nil {
			s.T.Error(err)
			return &http.Client{}, "", func() {}
		}
		tr := &quic.Transport{Conn: socket}
		h := &http3.Transport{
			TLSClientConfig: insecure,
			QUICConfig:      &quic.Config{InitialStreamReceiveWindow: 32 << 10, KeepAlivePeriod: time.Second, HandshakeIdleTimeout: testenv.Patience},
			Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
				return tr.Dial(ctx, net.UDPAddrFromAddrPort(netip.AddrPortFrom(rig.VIP, 443)), t, q)
			},
		}
		return &http.Client{Transport: h}, "https://www.example", func() { h.Close(); tr.Close(); socket.Close() }
	}
	url, port := "https://www.example", uint16(443)
	if protocol == 1 {
		url, port = "http://www.example", 80
	}
	h := &http.Transport{
		TLSClientConfig: insecure, ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 32 << 10},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, port))
		},
	}
	return &http.Client{Transport: h}, url, h.CloseIdleConnections
}

// behave makes small requests on a kept connection until ctx ends. None may fail.
func behave(s *rig.Site, ctx context.Context, protocol int) {
	c, url, end := clientOf(s, protocol)
	defer end()
	c.Timeout = testenv.Patience
	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		resp, err := c.Post(url, "", nil) // the client would repeat a GET by itself
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		if err != nil || resp.StatusCode != 200 || resp.ProtoMajor != protocol {
			s.T.Errorf("the well-behaved client of HTTP/%d: %v, %v", protocol, resp, err)
			return
		}
	}
}

// readSlowly asks for endless responses. It reads a kilobyte a second of each, or nothing, until ctx ends.
func readSlowly(s *rig.Site, ctx context.Context, protocol int, reads bool) {
	c, url, end := clientOf(s, protocol)
	defer end()
	var readers sync.WaitGroup
	defer readers.Wait()
	requests := slowStreams
	if protocol == 1 {
		requests = 2 // each has its own connection
	}
	for range requests {
		req, _ := http.NewRequestWithContext(ctx, "GET", url+"/endless", nil)
		resp, err := c.Do(req)
		if err != nil {
			return
		}
		readers.Go(func() {
			defer resp.Body.Close()
			for buf := make([]byte, 1024); reads; time.Sleep(time.Second) {
				if _, err := resp.Body.Read(buf); err != nil || ctx.Err() != nil {
					return
				}
			}
			<-ctx.Done()
		})
	}
}

// holdIdle keeps a silent connection to a port of the VIP until ctx ends. It makes a new one after each that is closed.
func holdIdle(s *rig.Site, ctx context.Context, port uint16) {
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		if c, err := s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, port)); err == nil {
			stop := context.AfterFunc(ctx, func() { c.Close() })
			_, _ = io.Copy(io.Discard, c)
			stop()
			c.Close()
		}
	}
}

// scrapeMemory scrapes lb1 from a host of its own, as Prometheus does, and returns the metrics about the proxy's memory.
func scrapeMemory(s *rig.Site) map[string]float64 {
	c := rig.HTTPFrom(s.Hosts["web2"], testenv.Patience)
	var resp *http.Response
	s.Until("a scrape gets through", func() (bool, string) { // one that is slow to send its request counts as an idle connection
		var err error
		resp, err = c.Get("http://192.168.42.11:1936/metrics")
		return err == nil, fmt.Sprint(err)
	})
	defer resp.Body.Close()
	values, lines := map[string]float64{}, bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if rest, ok := strings.CutPrefix(lines.Text(), "tandem_proxy_memory_"); ok {
			name, value, _ := strings.Cut(rest, " ")
			values[name], _ = strconv.ParseFloat(value, 64)
		}
	}
	if resp.StatusCode != 200 || lines.Err() != nil {
		s.T.Errorf("scrape: %s, %v", resp.Status, lines.Err())
	}
	return values
}
