package acme

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
	"github.com/tandem-lb/tandem/internal/sys/connlimit"
	"github.com/tandem-lb/tandem/internal/sys/keytls"
)

const (
	// exchangeLimit bounds an exchange, and dialLimit the wait for a balancer that is gone.
	exchangeLimit = 10 * time.Second
	dialLimit     = time.Second
	// maxStoreBytes bounds a store in bytes: a thousand certificates take about eight million.
	maxStoreBytes = 12 << 20
)

// Each end of an exchange sends its store, with its length in 4 bytes before it. The end that has connected
// sends first.

// syncPeers exchanges stores with all other balancers that can be reached.
func (p *process) syncPeers(ctx context.Context) {
	cfg := p.config()
	if cfg == nil || len(cfg.Own) == 0 {
		return
	}
	var all sync.WaitGroup
	for _, peer := range cfg.Peers {
		all.Go(func() {
			if err := p.exchange(ctx, cfg, peer); err != nil && ctx.Err() == nil {
				p.log.Debug("exchange of certificates", "with", peer, "err", err)
			}
		})
	}
	all.Wait()
}

func (p *process) exchange(ctx context.Context, cfg *ipc.Certify, peer netip.AddrPort) error {
	d := net.Dialer{Timeout: dialLimit}
	raw, err := d.DialContext(ctx, "tcp", peer.String())
	if err != nil {
		return err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	raw.SetDeadline(time.Now().Add(exchangeLimit))
	trust, err := mutual(cfg)
	if err != nil {
		return err
	}
	conn := tls.Client(raw, trust)
	if err := writeStore(conn, p.marshal()); err != nil {
		return err
	}
	other, err := readStore(conn)
	if err != nil {
		return err
	}
	p.merge(ctx, other)
	return nil
}

// serveExchange is the other end of exchange. It sends its store only when what it has learned is in effect.
func (p *process) serveExchange(ctx context.Context, raw *connlimit.Conn) error {
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	raw.SetDeadline(time.Now().Add(exchangeLimit))
	cfg := p.config()
	if cfg == nil || len(cfg.Own) == 0 {
		return errors.New("not ready")
	}
	trust, err := mutual(cfg)
	if err != nil {
		return err
	}
	conn := tls.Server(raw, trust)
	if err := conn.Handshake(); err != nil {
		return err
	}
	raw.SetAuthenticated()
	other, err := readStore(conn)
	if err != nil {
		return err
	}
	p.merge(ctx, other)
	return writeStore(conn, p.marshal())
}

func (p *process) marshal() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.store.marshal()
}

// mutual returns a TLS configuration by which each end proves that it holds the balancer key.
func mutual(cfg *ipc.Certify) (*tls.Config, error) { return keytls.Config(cfg.Own, cfg.Known) }

func writeStore(w io.Writer, store []byte) error {
	_, err := w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(store))), store...))
	return err
}

func readStore(r io.Reader) (CertStore, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return CertStore{}, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > maxStoreBytes {
		return CertStore{}, fmt.Errorf("a certificate store of %d bytes: want at most %d", n, maxStoreBytes)
	}
	data := make([]byte, n)
	if _, err := io.ReadFull(r, data); err != nil {
		return CertStore{}, err
	}
	return decodeStore(data)
}
