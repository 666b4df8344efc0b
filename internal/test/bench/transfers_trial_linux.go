package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

const (
	// Each body consists of blocks that begin with the time of their making. A camera sends 8 Mbit/s.
	blockSize       = 20_000
	pictureInterval = 20 * time.Millisecond
	// cameraBuffer is small, or the camera itself would cause most of the lag.
	cameraBuffer = 32 << 10
	appPause     = 500 * time.Millisecond
	// earlierBody is the download before a kind that is reused.
	earlierBody = 600_000
)

// A transferTrial is the clients and the backend of one row. They run in this process.
type transferTrial struct {
	transferRow
	far farTrial

	mu       sync.Mutex
	senders  []*blockSender
	cut      []error
	received int
	lag      time.Duration
}

// A blockSender is the progress of one sender.
type blockSender struct {
	began, wrote time.Time
	pause        time.Duration
	done         bool
}

func (s *blockSender) advance(now time.Time) {
	if !s.done {
		s.pause, s.wrote = max(s.pause, now.Sub(s.wrote)), now
	}
}

func (t *transferTrial) locked(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
}

func (t *transferTrial) newBackend(ctx context.Context) *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/earlier", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(earlierBody))
		w.Write(make([]byte, earlierBody))
	})
	mux.HandleFunc("GET /transfer", func(w http.ResponseWriter, _ *http.Request) {
		if !t.kind.chunked {
			w.Header().Set("Content-Length", strconv.Itoa(t.kind.size))
		}
		if t.kind.size == 0 {
			w.Header().Set("Content-Type", "multipart/x-mixed-replace; boundary=picture")
		}
		t.send(w)
	})
	mux.HandleFunc("POST /transfer", func(_ http.ResponseWriter, r *http.Request) { t.receive(ctx, r.Body) })
	return &http.Server{Handler: mux, ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
		if t.kind.size == 0 {
			conn.(*net.TCPConn).SetWriteBuffer(cameraBuffer)
		}
		if t.path.conns > 1 {
			return limitWriteBuffer(ctx, conn)
		}
		return ctx
	}}
}

func (t *transferTrial) send(w io.Writer) {
	s := &blockSender{began: time.Now(), wrote: time.Now()}
	t.locked(func() { t.senders = append(t.senders, s) })
	defer t.locked(func() { s.done = true })
	block, pictures := make([]byte, blockSize), time.Tick(pictureInterval)
	for i := range cmp.Or(t.kind.size, longBody) / blockSize {
		switch {
		case t.kind.size == 0, t.kind.made:
			<-pictures
		case t.kind.pauses && i == 1e6/blockSize:
			time.Sleep(appPause)
			t.locked(func() { s.wrote = time.Now() }) // it was no write
		}
		binary.BigEndian.PutUint64(block, uint64(time.Now().UnixNano()))
		if _, err := w.Write(block); err != nil {
			return
		}
		t.locked(func() { s.advance(time.Now()) })
	}
}

// receive returns an error unless the whole body has come.
func (t *transferTrial) receive(ctx context.Context, body io.Reader) error {
	block, due := make([]byte, blockSize), time.Now()
	for range cmp.Or(t.kind.size, longBody) / blockSize {
		if _, err := io.ReadFull(body, block); err != nil {
			return err
		}
		made := time.Unix(0, int64(binary.BigEndian.Uint64(block)))
		t.locked(func() { t.received, t.lag = t.received+blockSize, max(t.lag, time.Since(made)) })
		if t.path.readRate == 0 {
			continue
		}
		due = due.Add(blockSize * time.Second / time.Duration(t.path.readRate))
		if err := sleep(ctx, time.Until(due)); err != nil {
			return err
		}
	}
	return nil
}

// transfer runs one, and returns an error unless it was whole. An upload never gets that far.
func (t *transferTrial) transfer(ctx context.Context) error {
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, t.far.url("/transfer"), nil) // the URL is ours
	if t.kind.upload {
		body, w := io.Pipe()
		go t.send(w)
		req.Method, req.Body, req.ContentLength = http.MethodPost, body, int64(t.kind.size)
	}
	resp, err := t.far.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return t.receive(ctx, resp.Body)
}

// measure leaves the transfers running until ctx ends.
func (t *transferTrial) measure(ctx context.Context, group testenv.MemoryCgroup) (got transferFigures, err error) {
	if t.kind.reused {
		if _, err := t.far.do(ctx, http.MethodGet, "/earlier", nil); err != nil {
			return got, err
		}
	}
	began := time.Now()
	watching, stop := context.WithTimeout(ctx, t.path.lasts)
	defer stop()
	var transfers sync.WaitGroup
	for range t.path.conns {
		transfers.Go(func() {
			if err := t.transfer(ctx); err != nil {
				t.locked(func() { t.cut = append(t.cut, err) })
			}
		})
	}
	go func() { transfers.Wait(); stop() }()
	for sleep(watching, steadyStep) == nil {
		got[figureMemory] = max(got[figureMemory], float64(group.Sockets())/(1<<20))
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.received == 0 {
		return got, errors.Join(errors.New("nothing has arrived"), errors.Join(t.cut...))
	}
	got[figureCut], got[figureLag] = float64(len(t.cut)), t.lag.Seconds()
	got[figureRate] = 8 * float64(t.received) / 1e6 / time.Since(began).Seconds()
	for _, s := range t.senders {
		s.advance(time.Now())
		got[figurePause] = max(got[figurePause], s.pause.Seconds())
		got[figureWorker] += s.wrote.Sub(s.began).Seconds() / float64(len(t.senders))
	}
	return got, ctx.Err()
}
