package handover

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// A download of slowLineSize has slowLineRest to go when its line becomes slow, which then takes over 10 s.
const (
	slowLineSize  = 6 << 20
	slowLineRest  = 3 << 19
	slowLinePiece = 16 << 10
)

// A download is a client that has begun to receive slowLineSize bytes. It returns how many it has got, or its error.
type download func() string

func TestADownloadOnASlowLineOutlivesADrain(t *testing.T) {
	t.Parallel()
	for _, client := range []string{"h2", "h3", "grpc"} {
		for _, event := range []string{"handover", "reload"} {
			t.Run(client+"/"+event, func(t *testing.T) {
				if client == "h2" && event == "handover" {
					rig.Tagged(t, rig.Short)
				}
				downloadThrough(t, client, event)
			})
		}
	}
}

func downloadThrough(t *testing.T, client, event string) {
	s := rig.NewSiteOn(t, lab.Config{Cabled: []string{"client"}})
	rest := serveDownloads(s)
	certificate := filepath.Join(t.TempDir(), "www.pem")
	rig.TLSFile(t, certificate, 1)
	s.Conf = rig.PairConf("") + fmt.Sprintf(`backends = ["192.168.42.23:3000"]
protocol = "h2"
[[frontend]]
listen = ":443"
pool = "web"
http3 = true
[frontend.tls]
certificates = [%q]
`, certificate)
	s.StartLB("lb1")
	active := s.UntilOwnedBy("lb1")
	s.StartLB("lb2")
	s.UntilLinked(active)
	s.UntilTested(active)
	s.UntilServedBy("web3")

	s.Must(s.Client.Cable().Set(lab.Quality{Delay: 50 * time.Millisecond, Rate: 50e6}))
	var got download
	if client == "grpc" {
		got = downloadByGRPC(s)
	} else {
		got = downloadInBrowser(s, client, certificate)
	}
	untilItHas := func(want int) {
		s.Until(fmt.Sprint("the client has ", want, " bytes"), func() (bool, string) {
			text := got()
			n, err := strconv.Atoi(text)
			if err != nil {
				t.Fatalf("the download of %d bytes has failed: %s", slowLineSize, text)
			}
			return n == want, text
		})
	}
	untilItHas(slowLineSize - slowLineRest)
	s.Must(s.Client.Cable().Set(lab.Quality{Delay: 50 * time.Millisecond, Rate: 1e6}))
	close(rest)
	if event == "handover" {
		s.Move(active)
	} else if out, err := s.Tandem(active, "reload", "--proxy"); err != nil {
		t.Fatalf("reload: %v: %s", err, out)
	}
	untilItHas(slowLineSize)
	if event == "handover" {
		s.UntilDrained(active)
	}
}

// serveDownloads starts an app on web3, which holds slowLineRest back until rest is closed.
func serveDownloads(s *rig.Site) (rest chan struct{}) {
	rest = make(chan struct{})
	send := func(ctx context.Context, piece func([]byte)) {
		for left := slowLineSize; left > 0; left -= slowLinePiece {
			if left == slowLineRest {
				select {
				case <-rest:
				case <-ctx.Done():
				}
			}
			piece(make([]byte, slowLinePiece))
		}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Served-By", "web3")
		fmt.Fprint(w, "web3")
	})
	mux.HandleFunc("/large", func(w http.ResponseWriter, r *http.Request) {
		send(r.Context(), func(b []byte) {
			w.Write(b)
			w.(http.Flusher).Flush()
		})
	})
	mux.Handle("/test/Large", grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
		send(call.Context(), func(b []byte) { call.SendMsg(wrapperspb.Bytes(b)) })
		return nil
	})))
	app := &http.Server{Handler: mux, Protocols: new(http.Protocols)}
	app.Protocols.SetUnencryptedHTTP2(true)
	l, err := s.Hosts["web3"].Listen("tcp", netip.MustParseAddrPort("192.168.42.23:3000"))
	s.Must(err)
	s.T.Cleanup(func() { app.Close() })
	go app.Serve(l)
	return rest
}

func downloadByGRPC(s *rig.Site) download {
	conn, err := grpc.NewClient("passthrough:www.example", grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return s.Client.Dial(ctx, "tcp", netip.AddrPortFrom(rig.VIP, 443))
		}))
	s.Must(err)
	s.T.Cleanup(func() { conn.Close() })
	call, err := conn.NewStream(s.T.Context(), &grpc.StreamDesc{ServerStreams: true}, "/test/Large")
	s.Must(err)
	s.Must(call.CloseSend())
	got := 0
	return func() string {
		for {
			var piece wrapperspb.BytesValue
			if err := call.RecvMsg(&piece); err != nil {
				return fmt.Sprint(err, " after ", got)
			}
			if got += len(piece.Value); got == slowLineSize-slowLineRest || got == slowLineSize {
				return strconv.Itoa(got)
			}
		}
	}
}

func downloadInBrowser(s *rig.Site, protocol, certificate string) download {
	pair, err := tls.LoadX509KeyPair(certificate, certificate)
	s.Must(err)
	pin := sha256.Sum256(pair.Leaf.RawSubjectPublicKeyInfo)
	quic := chromedp.Flag("disable-quic", true)
	if protocol == "h3" {
		quic = chromedp.Flag("origin-to-force-quic-on", "www.example:443")
	}
	b := s.NewBrowser("https://www.example/", quic, chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", fmt.Sprintf("MAP www.example %s, MAP * ~NOTFOUND", rig.VIP)),
		chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(pin[:])))
	spoken := b.HasText(`var got = 0;
		fetch("/large").then(async (r) => { for await (const piece of r.body) got += piece.length }).catch((e) => got = e + " after " + got);
		performance.getEntriesByType("navigation")[0].nextHopProtocol`)
	if spoken != protocol {
		s.T.Fatalf("the browser speaks %s, want %s", spoken, protocol)
	}
	return func() string { return b.HasText("String(got)") }
}
