package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
)

// The shapes of a site that is reloaded again and again.
const (
	shapeHosts        = "hosts"
	shapeCertificates = "certificates"
)

type reloadedSite struct{ hosts, certificates, reloads int }

var reloadedSites = map[string]reloadedSite{
	shapeHosts:        {hosts: 3000, reloads: 8},
	shapeCertificates: {certificates: 1000, reloads: 40},
}

var (
	upgradeRequest  = []byte("GET /socket HTTP/1.1\r\n")
	upgradeResponse = []byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
		"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n") // for the sample key of RFC 6455
)

// reloads measures the memory of a proxy after many reloads, with and without a WebSocket from after each.
func reloads(ctx context.Context, o options, out, progress io.Writer) error {
	products := []largeProduct{largeTandem(ourProxy, tandemPath())}
	if o.before != "" {
		products = append(products, largeTandem(beforeProxy, o.before))
	}
	if slices.Contains(o.peers, "haproxy") {
		products = append(products, largeHAProxy)
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "site\tproduct\tn\treloads\tprivate MB at the start\tafter them\twith a WebSocket from each")
	for _, shape := range o.scenarios {
		s := reloadedSites[shape]
		for _, p := range products {
			var first []float64
			var last [2][]float64 // without and with WebSockets
			for i := range 2 * o.n {
				before, after, err := s.measure(ctx, p, i%2 == 1)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", shape, p.name, err)
				}
				first, last[i%2] = append(first, before), append(last[i%2], after)
				fmt.Fprintf(progress, "%d/%d %s %s: %.0f MB, then %.0f\n", i+1, 2*o.n, shape, p.name, before, after)
			}
			fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%.0f\t%.0f\t%.0f\n", shape, p.name, o.n, s.reloads,
				spreadOf(first).Median, spreadOf(last[0]).Median, spreadOf(last[1]).Median)
		}
	}
	return t.Flush()
}

// conf returns a version of the site's file. Responses name the version.
func (s reloadedSite) conf(p largeProduct, dir string, version int) string {
	backend, secure := proxyAddr(backendPort), ""
	if p.name == largeHAProxy.name {
		if s.certificates > 0 {
			secure = " ssl crt " + filepath.Join(dir, "certs")
		}
		const head = "global\n\tmaxconn 1000\ndefaults\n\tmode http\n\ttimeout connect 5s\n\ttimeout client 1h\n" +
			"\ttimeout server 1h\nbackend web\n\tserver s %s\nfrontend site\n\tbind :%d%s\n\tdefault_backend web\n" +
			"\thttp-response set-header x-version v%d.\n"
		return fmt.Sprintf(head, backend, proxyPort, secure, version) +
			each(s.hosts, func(i int) string { return fmt.Sprintf("\tuse_backend web if { hdr(host) s%d.example }\n", i) })
	}
	if s.certificates > 0 {
		files := each(s.certificates, func(i int) string { return fmt.Sprintf("\"certs/%d.pem\", ", i) })
		secure = "tls.certificates = [" + files + "]\n"
	}
	const head = "[control]\nsocket = %q\n[log]\nlevel = \"warn\"\n[pool.web]\nbackends = [%q]\n" +
		"[[frontend]]\nlisten = \":%d\"\npool = \"web\"\nresponse_headers = [\"x-version: v%d.\"]\n%s"
	return fmt.Sprintf(head, socketIn(dir), backend, proxyPort, version, secure) +
		each(s.hosts, func(i int) string {
			return fmt.Sprintf("[[frontend.rule]]\nhost = [\"s%d.example\"]\npool = \"web\"\n", i)
		})
}

// measure returns the private memory of the processes that serve clients, in MB, before and after the reloads.
func (s reloadedSite) measure(ctx context.Context, p largeProduct, webSockets bool) (before, after float64, err error) {
	dir, err := os.MkdirTemp(os.Getenv(workVar), "reloads-")
	if err != nil {
		return 0, 0, err
	}
	defer os.RemoveAll(dir)
	l, err := lab.New(lab.Config{})
	if err != nil {
		return 0, 0, err
	}
	output := new(site.Tail)
	defer func() {
		if err = errors.Join(err, l.Close()); err != nil {
			err = fmt.Errorf("%w: %s", err, output)
		}
	}()
	h, err := l.Host("proxy", proxyHost)
	if err != nil {
		return 0, 0, err
	}
	_, err = h.Start(lab.Command{Args: []string{backendArg}, Stderr: output})
	err = errors.Join(err, os.Mkdir(filepath.Join(dir, "certs"), 0o755))
	for i := 0; i < s.certificates && err == nil; i++ {
		err = writeCertificateFor(fmt.Sprintf("s%d.example", i), filepath.Join(dir, "certs", fmt.Sprint(i, ".pem")))
	}
	if err != nil {
		return 0, 0, err
	}

	file := filepath.Join(dir, "site.conf")
	command := p.command(file)
	command.Stdout, command.Stderr = output, output
	var balancer *lab.Process
	for version := 0; version <= s.reloads; version++ {
		again := func() error { return nil }
		switch err = os.WriteFile(file, []byte(s.conf(p, dir, version)), 0o644); {
		case err != nil:
		case version == 0:
			balancer, err = h.Start(command)
		case p.name == largeHAProxy.name: // its own reload waits for the old worker, which a WebSocket keeps
			again = func() error { return balancer.Signal(syscall.SIGUSR2) }
			err = again()
		default:
			err = p.reload(ctx, dir, balancer)
		}
		if err != nil {
			return 0, 0, err
		}
		if err := s.awaitVersion(ctx, h, version, again); err != nil {
			return 0, 0, err
		}
		if version == 0 {
			before = servingMemory(ctx, p, balancer.Pid())
		} else if webSockets {
			const fields = "Host: s0.example\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
				"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
			c, err := s.ask(h, append(slices.Clip(upgradeRequest), fields...), "HTTP/1.1 101")
			if err != nil {
				return 0, 0, err
			}
			defer c.Close()
		}
	}
	return before, servingMemory(ctx, p, balancer.Pid()), ctx.Err()
}

// awaitVersion waits until a version is in effect. HAProxy ignores a signal that comes before it has finished the last
// reload, so reloadAgain is called now and then.
func (s reloadedSite) awaitVersion(ctx context.Context, h *lab.Host, version int, reloadAgain func() error) error {
	overdue := time.Tick(15 * time.Second)
	return pollLarge(ctx, func() error {
		select {
		case <-overdue:
			return errors.Join(errors.New("the reload is overdue"), reloadAgain())
		default:
		}
		c, err := s.ask(h, request("/", true), fmt.Sprintf("x-version: v%d.", version))
		if err == nil {
			c.Close()
		}
		return err
	})
}

// ask sends a request on a new connection, and returns that if the response begins with a piece that contains want.
func (s reloadedSite) ask(h *lab.Host, request []byte, want string) (c net.Conn, err error) {
	err = h.Do(func() (err error) {
		c, err = net.Dial("tcp", proxyAddr(proxyPort))
		return err
	})
	if err != nil {
		return nil, err
	}
	if s.certificates > 0 {
		c = tls.Client(c, &tls.Config{ServerName: "s0.example", InsecureSkipVerify: true})
	}
	buf := make([]byte, 4096)
	err = c.SetDeadline(time.Now().Add(largeMax))
	_, writeErr := c.Write(request)
	n, _ := c.Read(buf)
	if !bytes.Contains(buf[:n], []byte(want)) {
		c.Close()
		return nil, errors.Join(err, writeErr, fmt.Errorf("answered %q, want %q", buf[:n], want))
	}
	return c, nil
}

// servingMemory lets a balancer rest, and returns the private memory of Tandem's proxy or of HAProxy's workers, in MB.
func servingMemory(ctx context.Context, p largeProduct, balancer int) (mb float64) {
	_ = sleep(ctx, 3*afterEffects) // the caller looks at ctx
	for pid := range usageOfTree(balancer) {
		args := site.Args(pid)
		if pid != balancer && (p.name == largeHAProxy.name || len(args) > 1 && args[1] == "proxy") {
			mb += anonymousOf(pid)
		}
	}
	return mb
}
