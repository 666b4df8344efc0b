package witness

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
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
