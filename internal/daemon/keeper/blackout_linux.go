package keeper

import (
	"encoding/binary"
	"time"

	"golang.org/x/sys/unix"
)

// A firewall may drop every packet for a moment: ufw sets its policy first, and then loads its rules. ARP still passes, so a
// frame from the segment would seem to prove that this node hears, and that the silent active is dead (E5, reception). A
// datagram that this node sends to itself shows such a blackout.

const (
	// echoInterval is how often that datagram is sent at rest, and echoRetry how often on a host that always drops it.
	echoInterval, echoRetry = time.Second, time.Minute
	// blackoutGrace is how long the peers have to be heard again after a blackout, beyond two advert intervals.
	blackoutGrace = 500 * time.Millisecond
)

// blackout finds out whether this host's firewall drops everything. Its zero value never does.
type blackout struct {
	// echo sends a number to this host, and returns those that have arrived since the last call, in order.
	echo func(uint64) []uint64

	start   time.Time // the numbers are times since then
	sentAt  time.Time
	waiting time.Time // when the oldest datagram was sent that has not arrived; zero: there is none
	proven  time.Time // when the newest one was sent that has arrived; zero: they do not arrive on this host
	endedAt time.Time // when one last arrived after others were lost
}

func (b *blackout) ping(now time.Time) {
	if b.sentAt = now; b.waiting.IsZero() {
		b.waiting = now
	}
	for _, n := range b.echo(uint64(now.Sub(b.start))) {
		b.proven = b.start.Add(time.Duration(n))
		if !b.waiting.IsZero() && b.proven.After(b.waiting) {
			b.endedAt = now
		}
		b.waiting = time.Time{}
	}
}

// observe learns whether the datagrams tell anything here. They do not if they are lost while a peer is heard.
func (b *blackout) observe(now, peerHeard time.Time) {
	pause := echoInterval
	if b.proven.IsZero() {
		pause = echoRetry
	}
	if b.echo != nil && now.Sub(b.sentAt) >= pause {
		b.ping(now)
		if !b.waiting.IsZero() && peerHeard.Sub(b.waiting) > echoInterval/2 {
			b.proven = time.Time{}
		}
	}
}

// explains reports whether a blackout may be the cause of a silence that has lasted since then.
func (b *blackout) explains(now, since time.Time, interval time.Duration) bool {
	if b.proven.IsZero() {
		return false
	}
	if b.proven.Before(since) {
		b.ping(now)
	}
	return b.proven.Before(since) || now.Sub(b.endedAt) < blackoutGrace+2*interval
}

// openBlackout opens a UDP socket that is connected to itself. A host without a loopback address does without.
func (k *Keeper) openBlackout() {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	var self unix.Sockaddr
	if err == nil {
		k.closers = append(k.closers, func() error { return unix.Close(fd) })
		err = unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	}
	if err == nil {
		self, err = unix.Getsockname(fd)
	}
	if err == nil {
		err = unix.Connect(fd, self)
	}
	if err != nil {
		k.log.Debug("a firewall that drops everything will not be noticed", "err", err)
		return
	}
	k.loop.blackout = blackout{start: time.Now(), echo: func(n uint64) (arrived []uint64) {
		b := binary.BigEndian.AppendUint64(nil, n)
		_, _ = unix.Write(fd, b) // an error is a loss
		for {
			if size, _ := unix.Read(fd, b); size != len(b) {
				return arrived
			}
			arrived = append(arrived, binary.BigEndian.Uint64(b))
		}
	}}
}
