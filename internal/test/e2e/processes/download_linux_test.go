package processes

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/forward/handover"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// The proxy has written a whole response and closed the socket, but the client reads slowly, and the kernel still has
// the rest. Neither a stop nor a handover may cut that off.
func TestASlowDownloadOutlivesTheProxysSocket(t *testing.T) {
	rig.Tagged(t, rig.Short)
	t.Parallel()
	for _, event := range []string{"stop", "handover"} {
		t.Run(event, func(t *testing.T) {
			const size = 768 << 10 // the proxy reads that far ahead before it knows the pace
			s := rig.NewSite(t)
			l, err := s.Hosts["web3"].Listen("tcp", netip.MustParseAddrPort("192.168.42.23:3000"))
			s.Must(err)
			defer l.Close()
			go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if w.Header().Set("X-Served-By", "web3"); r.URL.Path == "/large" {
					w.Header().Set("Content-Length", strconv.Itoa(size))
					w.Write(make([]byte, size))
				}
			}))
			s.Conf = rig.PairConf("") + "backends = [\"192.168.42.23:3000\"]\n"
			s.StartLB("lb1")
			active := s.UntilOwnedBy("lb1")
			s.StartLB("lb2")
			s.UntilLinked(active)
			s.UntilTested(active)
			s.UntilServedBy("web3")

			var resp *http.Response
			var got int64
			read := func() error {
				n, err := io.CopyN(io.Discard, resp.Body, min(32<<10, size-got))
				got += n
				return err
			}
			// On a busy machine the proxy may learn the pace first, and then keeps the rest itself. That takes a new download.
			s.Until("the proxy closes its socket while the kernel has much to send", func() (bool, string) {
				c, err := s.Client.Dial(t.Context(), "tcp", netip.AddrPortFrom(rig.VIP, 80))
				s.Must(err)
				t.Cleanup(func() { c.Close() })
				s.Must(c.(*net.TCPConn).SetReadBuffer(32 << 10))
				resp, err = rig.NewHTTPConn(c, rig.VIP.String()).Open("/large", "Connection: close")
				s.Must(err)
				for got = 0; got <= size-256<<10; s.Must(read()) {
					var closing int
					s.Must(s.Hosts[active].Do(func() (err error) { closing, err = handover.Closing(t.Context(), []netip.Addr{rig.VIP}); return err }))
					if closing > 0 {
						return true, ""
					}
					time.Sleep(5 * time.Millisecond)
				}
				c.Close()
				return false, "it stayed open"
			})

			if event == "handover" {
				s.Move(active)
			} else {
				s.Signal(active, syscall.SIGTERM)
			}
			for pause := 3 * time.Second * (32 << 10) / time.Duration(size-got); got < size; time.Sleep(pause) { // the rest takes 3 s
				if err := read(); err != nil {
					t.Fatalf("the download was cut after %d of %d bytes: %v", got, size, err)
				}
			}
			if event == "handover" {
				s.UntilDrained(active)
			} else {
				s.Must(s.Ended(active))
			}
		})
	}
}
