package lbcore_test

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/tandem-lb/tandem/lbcore"
)

// echoWithTrailers answers with the request's body, its length, and its trailer.
func echoWithTrailers(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.Header().Set("Trailer", "Sum")
	_, _ = w.Write(body)
	w.(http.Flusher).Flush()
	w.Header().Set("Sum", fmt.Sprint(r.ContentLength, " ", r.Trailer.Get("Sum")))
}

func TestTrailersPassBesideALength(t *testing.T) {
	var quic string
	backends := one(h2Backend(t, "b", echoWithTrailers))
	l := newTestbed(t, backends, withHTTP2, toHTTP2, compressing)
	newTestbed(t, backends, toHTTP2, withHTTP3(t, &quic))
	for _, tc := range []struct {
		why, url, coding string
		client           *http.Client
		requestTrailer   string
		wantTrailer      bool
	}{
		{"HTTP/2", l.url("/"), "", h2Client(t), "7", true},
		{"HTTP/2 with compression", l.url("/"), "gzip", h2Client(t), "7", true},
		{"HTTP/3", "https://" + quic, "", h3Client(t), "", true},
		{"HTTP/1.1", l.url("/"), "", h1Client(t), "", false},
	} {
		for _, size := range []int{1, 1000, 3 << 20} {
			sent := strings.Repeat("x", size)
			req, _ := http.NewRequest("POST", tc.url, strings.NewReader(sent))
			req.Header.Set("Accept-Encoding", tc.coding)
			if tc.requestTrailer != "" {
				req.Trailer = http.Header{"Sum": {tc.requestTrailer}}
			}
			resp, err := tc.client.Do(req)
			must(t, err)
			body, err := io.ReadAll(resp.Body)
			must(t, err)
			resp.Body.Close()
			if resp.Header.Get("Content-Encoding") == "" && (string(body) != sent || resp.ContentLength != int64(size)) {
				t.Errorf("%s: %d of %d bytes, with the length %d", tc.why, len(body), size, resp.ContentLength)
			}
			want := ""
			if tc.wantTrailer {
				want = strings.TrimSpace(fmt.Sprint(size, " ", tc.requestTrailer))
			}
			if got := strings.TrimSpace(resp.Trailer.Get("Sum")); got != want {
				t.Errorf("%s, %d bytes: the trailer is %q, want %q", tc.why, size, got, want)
			}
		}
	}
}

// message reads one message, and describes its frames. It calls more when the body has that many bytes.
func (f *frames) message(size int, more func()) string {
	var seen []string
	for got := 0; ; {
		frame, err := f.ReadFrame()
		if err != nil {
			return err.Error()
		}
		ends := false
		switch frame := frame.(type) {
		case *http2.MetaHeadersFrame:
			for _, field := range frame.RegularFields() {
				if field.Name == "content-length" || field.Name == "sum" {
					seen = append(seen, field.Name+"="+field.Value)
				}
			}
			ends = frame.StreamEnded()
		case *http2.DataFrame:
			seen, got, ends = append(seen, "["+string(frame.Data())+"]"), got+len(frame.Data()), frame.StreamEnded()
		case *http2.RSTStreamFrame:
			seen, ends = append(seen, "reset"), true
		default:
			continue
		}
		if ends {
			return strings.Join(seen, " ")
		}
		if got == size && more != nil {
			more()
			more = nil
		}
	}
}

// A message keeps its frames in both directions, whether its end comes with its body or only after that was passed on.
func TestAMessageWithALengthEndsWhenItsSenderEndsIt(t *testing.T) {
	trailers := func(f *frames) { f.head(1, true, "sum", "7") }
	empty := func(f *frames) { _ = f.WriteData(1, true, nil) }
	for _, tc := range []struct {
		body string
		end  func(*frames) // nil: the body ends the message
		want string
	}{
		{"abc", nil, "content-length=3 [abc]"},
		{"abc", trailers, "content-length=3 [abc] sum=7"},
		{"", trailers, "content-length=0 sum=7"},
		{"abc", empty, "content-length=3 [abc] []"},
	} {
		for _, late := range []bool{false, true} {
			pass := func(what string, from *frames, to func() *frames, head ...string) {
				from.head(1, false, append(head, "content-length", strconv.Itoa(len(tc.body)))...)
				if tc.body != "" {
					_ = from.WriteData(1, tc.end == nil, []byte(tc.body))
				}
				finish := func() {
					if tc.end != nil {
						tc.end(from)
					}
					from.send()
				}
				if !late {
					finish()
					finish = nil
				}
				from.send()
				// If the end is known in time, the last part of the body may carry it.
				if got := to().message(len(tc.body), finish); got != tc.want && (late || got+" []" != tc.want) {
					t.Errorf("the %s, late %v: %s, want %s", what, late, got, tc.want)
				}
			}
			conns := make(chan *frames, 1)
			l := newTestbed(t, one(frameBackend(t, func(f *frames) {
				conns <- f
				<-t.Context().Done()
			})), withHTTP2, toHTTP2)
			client := l.dialFrames()
			var backend *frames
			pass("request", client, func() *frames { backend = <-conns; return backend }, ":method", "POST", ":scheme", "http", ":authority", "x", ":path", "/")
			pass("response", backend, func() *frames { return client }, ":status", "200")
			l.stop()
		}
	}
}

func TestAWholeBodyCountsThoughItsBackendNeverEndsTheStream(t *testing.T) {
	for why, stop := range map[string]func(*frames){
		"reset":   func(f *frames) { _ = f.WriteRSTStream(1, http2.ErrCodeInternal); f.send() },
		"closed":  func(f *frames) { _ = f.c.Close() },
		"timeout": nil,
	} {
		for _, tc := range []struct{ kind, length, want string }{
			{"text/plain", "3", "content-length=3 [abc] []"},
			{"text/plain", "4", "content-length=4 [abc] reset"},
			{"application/grpc", "3", "content-length=3 [abc] reset"},
		} {
			t.Run(why+" "+tc.kind+" "+tc.length, func(t *testing.T) {
				t.Parallel()
				passed := make(chan struct{})
				l := newRealTimeTestbed(t, one(frameBackend(t, func(f *frames) {
					f.message(0, nil)
					f.head(1, false, ":status", "200", "content-length", tc.length)
					_ = f.WriteData(1, false, []byte("abc"))
					f.send()
					select {
					case <-passed:
						if stop != nil {
							stop(f)
						}
					case <-t.Context().Done():
					}
					<-t.Context().Done()
				})), withHTTP2, toHTTP2, func(_ *lbcore.Config, _ *lbcore.FrontendConfig, p *lbcore.PoolConfig) {
					if stop == nil {
						p.Timeouts.Server = time.Second
					}
				})
				client := l.dialFrames()
				client.head(1, true, ":method", "POST", ":scheme", "http", ":authority", "x", ":path", "/", "content-type", tc.kind)
				client.send()
				if got := client.message(3, func() { close(passed) }); got != tc.want {
					t.Errorf("%s, want %s", got, tc.want)
				}
			})
		}
	}
}
