package password

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Verdict is the result of a check.
type Verdict int

// The verdicts.
const (
	Wrong Verdict = iota // the name is unknown, or the password is not the user's
	Right
	Busy // the password was not compared, because too many others wait
)

// maxRemembered limits the entries in each of a Checker's two caches of correct passwords, current and previous.
const maxRemembered = 100_000

type digestKey = [sha256.Size]byte

// Checker checks the passwords of clients that are not trusted. Any goroutine may use it.
//
//   - Comparisons take a bounded share of the processors. The queue is bounded in length and in waiting time.
//   - Sources that have made few attempts go first.
//   - A correct password is remembered, so a user who has signed in never waits for others.
//   - An unknown name takes as long as a known one.
type Checker struct {
	key     [32]byte // random key for digest, so that the cached digests alone reveal nothing about the passwords
	workers int
	rest    float64 // a worker sleeps this many times as long as its last comparison took, to limit CPU use
	fits    func(hash, password string) bool

	cache             sync.RWMutex
	current, previous map[string]digestKey // maps a user's hash to the digest of the correct password

	mu      sync.Mutex // protects the fields below; lock it before cache
	queue   queue
	running int // number of worker goroutines that are running
}

// NewChecker returns a Checker that limits its average CPU use to the given number of processors, which may be a
// fraction such as 0.25. It has goroutines only while it has work.
func NewChecker(processors float64) *Checker {
	processors = max(processors, 0.01)
	workers := math.Ceil(processors)
	c := &Checker{workers: int(workers), rest: workers/processors - 1, fits: fits, current: map[string]digestKey{}}
	rand.Read(c.key[:]) // never fails; see its documentation
	return c
}

// Remembered reports whether the cache of correct passwords has this password for the named user. It is fast, and does
// not allocate.
func (c *Checker) Remembered(users *Users, name, password []byte) bool {
	if len(password) > maxLength {
		return false
	}
	sum := c.digest(password)
	c.cache.RLock()
	defer c.cache.RUnlock()
	for _, hash := range users.hashes[string(name)] {
		if c.current[hash] == sum || c.previous[hash] == sum {
			return true
		}
	}
	return false
}

func (c *Checker) digest(b []byte) digestKey {
	var room [128]byte
	return sha256.Sum256(append(append(room[:0], c.key[:]...), b...))
}

// remember caches a correct password. Each hash has a single entry, so one user cannot evict the entries of others.
func (c *Checker) remember(hash, password string) {
	c.cache.Lock()
	defer c.cache.Unlock()
	if len(c.current) >= maxRemembered {
		c.previous, c.current = c.current, map[string]digestKey{}
	}
	c.current[hash] = c.digest([]byte(password))
}

// Check waits for the verdict about a client's name and password. If ctx ends first, the verdict is Busy.
func (c *Checker) Check(ctx context.Context, users *Users, source netip.Addr, name, password string) Verdict {
	verdict := make(chan Verdict, 1)
	c.Start(users, source, name, password, func(v Verdict) { verdict <- v })
	select {
	case v := <-verdict:
		return v
	case <-ctx.Done():
		return Busy
	}
}

// Start is the asynchronous form of Check. It calls done exactly once, on any goroutine, possibly before Start returns.
// done must not block.
func (c *Checker) Start(users *Users, source netip.Addr, name, password string, done func(Verdict)) {
	switch {
	case len(password) > maxLength:
		done(Wrong)
		return
	case c.Remembered(users, []byte(name), []byte(password)):
		done(Right)
		return
	}
	a := &attempt{word: strings.Clone(password), done: done, source: sourceOf(source)}
	a.hashes, a.known = users.lookup(name)
	nameSum := c.digest([]byte(name))
	a.id = c.digest(slices.Concat(users.seed[:], nameSum[:], []byte(strings.Join(a.hashes, "\n")), []byte{0}, []byte(password)))
	c.mu.Lock()
	dropped := c.queue.push(time.Now(), a)
	if c.running < c.workers {
		c.running++
		go c.work()
	}
	c.mu.Unlock()
	if dropped != nil {
		dropped.done(Busy)
	}
}

// work compares passwords until the queue is empty.
func (c *Checker) work() {
	for a := c.next(); a != nil; a = c.next() {
		began := time.Now()
		verdict := c.compare(a)
		c.finish(a, verdict)
		time.Sleep(time.Duration(c.rest * float64(time.Since(began))))
	}
}

// next answers Busy to the attempts that have waited too long, and returns the next attempt. If it returns nil, the
// calling worker no longer counts as running and must exit.
func (c *Checker) next() *attempt {
	now := time.Now()
	c.mu.Lock()
	late := c.queue.remove(func(a *attempt) bool { return now.Sub(a.since) > maxWait })
	a := c.queue.pop()
	if a == nil {
		c.running--
	}
	c.mu.Unlock()
	for _, l := range late {
		l.done(Busy)
	}
	return a
}

func (c *Checker) compare(a *attempt) Verdict {
	for _, hash := range a.hashes {
		if c.fits(hash, a.word) && a.known {
			c.remember(hash, a.word)
			return Right
		}
	}
	return Wrong
}

// finish delivers the verdict to attempt a, and to all queued attempts with the same name and password. Such duplicates
// are common, because a browser sends many requests at once.
func (c *Checker) finish(a *attempt, verdict Verdict) {
	c.mu.Lock()
	equal := append(c.queue.remove(func(o *attempt) bool { return o.id == a.id }), a)
	if verdict == Right {
		for _, e := range equal {
			c.queue.refund(e)
		}
	}
	c.mu.Unlock()
	for _, e := range equal {
		e.done(verdict)
	}
}
