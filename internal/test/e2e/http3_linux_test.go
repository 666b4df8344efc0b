package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// http3Client speaks HTTP/3 with the VIP, from the client's host.
type http3Client struct {
	*http.Client
	s *site
}

func (s *site) http3Client(roots *x509.CertPool) *http3Client {
	s.t.Helper()
	socket, err := s.client.ListenPacket("udp", netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
	if err != nil {
		s.t.Fatal(err)
	}
	tr := &quic.Transport{Conn: socket}
	h := &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "www.example"},
		QUICConfig:      &quic.Config{KeepAlivePeriod: 100 * time.Millisecond, MaxIdleTimeout: time.Hour, HandshakeIdleTimeout: patience},
		Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
			return tr.Dial(ctx, net.UDPAddrFromAddrPort(netip.AddrPortFrom(vip, 443)), t, q)
		},
	}
	s.t.Cleanup(func() {
		h.Close()
		tr.Close()
		socket.Close()
	})
	return &http3Client{&http.Client{Transport: h, Timeout: 2 * patience}, s}
}

// upload begins a request, and returns when a balancer has it. end sends the rest, and returns how the request ended.
func (b *http3Client) upload() (end func() error) {
	b.s.t.Helper()
	body, more := io.Pipe()
	answered := make(chan error, 1)
	go func() {
		resp, err := b.Post("https://www.example/upload", "", body)
		if err == nil {
			defer resp.Body.Close()
			var got []byte
			if got, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != 200 {
				err = fmt.Errorf("%s: %s", resp.Status, got)
			}
		}
		answered <- err
	}()
	more.Write(make([]byte, 512<<10)) // more than may be sent before the balancer has accepted some of it
	return func() error {
		go func() {
			more.Write(make([]byte, 1<<20))
			more.Close()
		}()
		return <-answered
	}
}

// http3Survives keeps a request under way while the proxy is replaced, and another while the VIP moves. It returns
// the new active.
func (s *site) http3Survives(b *http3Client, active string) string {
	s.t.Helper()
	for _, c := range []struct {
		what string
		do   func()
	}{
		{"a new proxy", func() {
			if out, err := s.tandem(active, "reload", "--proxy"); err != nil {
				s.t.Fatalf("reload --proxy: %s, %v", out, err)
			}
		}},
		{"a handover", func() {
			active = s.move(active)
			s.untilOwnedBy(active)
		}},
	} {
		end := b.upload()
		c.do()
		if resp, err := b.Get("https://www.example/"); err != nil {
			s.t.Errorf("%s: the next request: %v", c.what, err)
		} else {
			resp.Body.Close()
		}
		if err := end(); err != nil {
			s.t.Errorf("%s: the request under way: %v", c.what, err)
		}
	}
	return active
}

// http3Ends cuts the power of the active while a request is under way. The other balancer tells the client.
func (s *site) http3Ends(b *http3Client, active string) {
	s.t.Helper()
	end := b.upload()
	s.power(active, false)
	s.untilOwnedBy(other(active))
	if err := end(); !errors.As(err, new(*quic.StatelessResetError)) {
		s.t.Errorf("the request under way ends with %v, want a reset", err)
	}
	resp, err := b.Get("https://www.example/")
	if err != nil {
		s.t.Errorf("after the loss: %v", err)
		return
	}
	resp.Body.Close()
}
