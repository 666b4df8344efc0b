package membership

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

var streamKey = bytes.Repeat([]byte{7}, 32)

func openOnLoopback(t *testing.T, name, addr string) *Cluster {
	t.Helper()
	c, err := Open(Config{
		Name: name, Bind: netip.MustParseAddrPort(addr + ":0"), Keys: [][]byte{streamKey},
		Meta: Meta{Role: RoleBalancer}, Log: slog.New(slog.DiscardHandler),
		tcpTimeout: time.Hour, // so that only the limits close streams
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// streamStart returns the first n bytes of an encrypted stream that announces 20 MiB. Making them needs no key.
func streamStart(n int) []byte {
	const hasLabel, encrypted = 244, 10
	b := append([]byte{hasLabel, byte(len(label))}, label...)
	b = binary.BigEndian.AppendUint32(append(b, encrypted), 20<<20)
	return append(b, make([]byte, n)...)
}

func TestStreamsWithoutTheKeyAreBoundedAndKeepNoMemberOut(t *testing.T) {
	for _, c := range []struct {
		name        string
		conns, most int
		first       []byte
	}{
		{"idle", 1200, 1024, nil},
		{"1 MiB each", 20, 3, streamStart(1 << 20)},
		{"19 MiB", 1, 0, streamStart(19 << 20)},
	} {
		t.Run(c.name, func(t *testing.T) {
			lb1, lb2 := openOnLoopback(t, "lb1", "127.0.0.2"), openOnLoopback(t, "lb2", "127.0.0.1")
			open := testenv.HoldConns(t, "127.0.0.3", lb1.addr.String(), c.conns, c.first)
			testenv.Until(t, "the limits have closed streams", func() bool {
				return open() <= c.most && lb1.DroppedStreams() >= uint64(c.conns-c.most)
			})
			testenv.Until(t, "a member joins", func() (bool, string) {
				_, err := lb2.ml.Join([]string{lb1.addr.String()})
				return err == nil, fmt.Sprint(err)
			})
		})
	}
}

// bareMember returns a memberlist node that has the key, and neither probes nor gossips.
func bareMember(t *testing.T) *memberlist.Memberlist {
	t.Helper()
	conf := memberlist.DefaultLANConfig()
	conf.Name, conf.Label, conf.SecretKey, conf.EnableCompression = "bare", label, streamKey, false
	conf.BindAddr, conf.BindPort, conf.Logger = "127.0.0.1", 0, log.New(io.Discard, "", 0)
	conf.ProbeInterval, conf.GossipInterval, conf.PushPullInterval = 0, 0, 0
	ml, err := memberlist.Create(conf)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ml.Shutdown() })
	return ml
}

// The messages have the size of a member's state, and are counted as malformed when they have arrived whole.
func TestStreamsOfALargeClusterArrive(t *testing.T) {
	const perMember = 720                           // bytes of a state, with the longest name and Meta
	const known, unknown = "127.0.0.1", "127.0.0.2" // addresses of lb1 at which the sender's, 127.0.0.1, is a member's or not
	for _, c := range []struct {
		streams, members int
		at               string
	}{{1000, 1, unknown}, {4, 1000, unknown}, {16, 1000, known}, {1, maxIncarnations, known}} {
		t.Run(fmt.Sprintf("%d states of %d", c.streams, c.members), func(t *testing.T) {
			state := bytes.Repeat([]byte{0xff}, c.members*perMember)
			// If the machine stands still, streamTimeout ends streams. Then it takes another try.
			testenv.Until(t, "all arrive", func() (bool, string) {
				lb1, sender := openOnLoopback(t, "lb1", c.at), bareMember(t)
				errs := make([]error, c.streams)
				var all sync.WaitGroup
				for i := range errs {
					all.Go(func() { errs[i] = sender.SendReliable(lb1.ml.LocalNode(), state) })
				}
				all.Wait()
				ctx, cancel := context.WithTimeout(t.Context(), streamTimeout)
				defer cancel()
				arrived := testenv.Poll(ctx, func() bool { return lb1.Stats().BadMessages == uint64(c.streams) })
				if n := lb1.DroppedStreams(); n > 0 {
					t.Fatalf("the limits have closed %d streams", n)
				}
				err := errors.Join(errs...)
				return arrived && err == nil, fmt.Sprintf("%+v, %v", lb1.Stats(), err)
			})
		})
	}
}
