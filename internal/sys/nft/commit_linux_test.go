package nft

import (
	"iter"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// busyKernel is a socket whose kernel first waits for another program, and then carries out the batch.
type busyKernel struct {
	waits    time.Duration
	deadline time.Time // for reading
	acks     []netlink.Message
}

func (k *busyKernel) SendMessages(msgs []netlink.Message) error {
	time.Sleep(k.waits)
	for _, m := range msgs {
		if m.Header.Flags&netlink.Acknowledge != 0 {
			k.acks = append(k.acks, netlink.Message{Header: netlink.Header{Type: netlink.Error}, Data: make([]byte, 4)})
		}
	}
	return nil
}

func (k *busyKernel) Receive() ([]netlink.Message, error) {
	if !k.deadline.IsZero() && !time.Now().Before(k.deadline) {
		return nil, os.ErrDeadlineExceeded
	}
	if len(k.acks) == 0 {
		return nil, unix.EAGAIN
	}
	acks := k.acks
	k.acks = nil
	return acks, nil
}

func (k *busyKernel) ReceiveIter() iter.Seq2[netlink.Message, error] {
	return func(yield func(netlink.Message, error) bool) {
		msgs, err := k.Receive()
		if err != nil {
			yield(netlink.Message{}, err)
		}
		for _, m := range msgs {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (k *busyKernel) SetReadDeadline(t time.Time) error { k.deadline = t; return nil }

func (k *busyKernel) SetDeadline(t time.Time) error { return k.SetReadDeadline(t) }

func (*busyKernel) SetWriteDeadline(time.Time) error { return nil }

func (*busyKernel) Send(netlink.Message) error { return nil }

func (*busyKernel) Close() error { return nil }

func TestABatchThatHadToWaitIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Conn{nl: netlink.NewConn(&busyKernel{waits: 2 * commitTimeout}, 1)}
		for range 2 {
			b := new(Batch)
			b.Table(ARP, "t", Owned)
			if err := c.Commit(b); err != nil {
				t.Errorf("the kernel has committed it, and the caller is told: %v", err)
			}
		}
	})
}
