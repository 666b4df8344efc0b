package witness

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/election/quorum"
)

func TestOnlyRequestsWithTheWitnessKeyAreAnswered(t *testing.T) {
	balancerKey := []byte("0123456789abcdef")
	own := quorum.Key(balancerKey, "judge")
	w, err := Open(netip.MustParseAddrPort("127.0.0.1:0"), [][]byte{own}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); w.Run(ctx) }()
	defer func() { stop(); <-ended }()
	c, err := net.Dial("udp", w.conn.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	request := func(sent time.Duration, key []byte) []byte {
		round := quorum.Round{Voter: "judge", Group: "default", Node: "lb1", Boot: 1, Sent: sent}
		return quorum.Request{Round: round, Wish: quorum.Ask, Lease: time.Second}.Seal(key)
	}
	for _, datagram := range [][]byte{{}, make([]byte, 4000), request(1, quorum.Key(balancerKey, "lb2")), request(2, balancerKey), request(3, own)} {
		if _, err := c.Write(datagram); err != nil {
			t.Fatal(err)
		}
	}
	c.SetReadDeadline(time.Now().Add(time.Minute))
	buf := make([]byte, quorum.MaxDatagram)
	n, err := c.Read(buf)
	if err != nil {
		t.Fatal(err)
	}
	if vote, err := quorum.OpenVote(buf[:n], map[string][][]byte{"judge": {own}}); err != nil || vote.Sent != 3 || vote.Answer != quorum.NotYet {
		t.Errorf("the first answer is %+v, %v; want one to the last request, without a promise", vote, err)
	}
}

// A connected socket, like a stateful firewall, takes only answers from the address that it has asked.
func TestAnAnswerComesFromTheAddressThatWasAsked(t *testing.T) {
	key := quorum.Key([]byte("0123456789abcdef"), "judge")
	asked := []string{"127.0.0.1"}
	if runtime.GOOS == "linux" {
		asked = append(asked, "127.0.0.2") // by its routes the kernel would answer from 127.0.0.1
	}
	w, err := Open(netip.AddrPort{}, [][]byte{key}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); w.Run(ctx) }()
	defer func() { stop(); <-ended }()
	for i, addr := range asked {
		c, err := net.DialUDP("udp", nil, &net.UDPAddr{IP: net.ParseIP(addr), Port: w.conn.LocalAddr().(*net.UDPAddr).Port})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		round := quorum.Round{Voter: "judge", Group: "default", Node: "lb1", Boot: 1, Sent: time.Duration(i + 1)}
		c.SetDeadline(time.Now().Add(20 * time.Second))
		if _, err = c.Write(quorum.Request{Round: round, Wish: quorum.Ask, Lease: time.Second}.Seal(key)); err == nil {
			_, err = c.Read(make([]byte, quorum.MaxDatagram))
		}
		if err != nil {
			t.Errorf("asked at %s: %v", addr, err)
		}
	}
}
