package password

import (
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var (
	office   = netip.MustParseAddr("192.0.2.1")
	stranger = netip.MustParseAddr("198.51.100.1")
	// In these tests, a hash is the time that its comparison takes.
	staff = NewUsers(maps.All(map[string]string{"ann": "64ms", "bob": "65ms"}))
)

// fakeChecker accepts the password "secret". spent returns the time of all comparisons so far.
func fakeChecker(t *testing.T, processors float64) (c *Checker, spent func() time.Duration) {
	var (
		mu  sync.Mutex
		sum time.Duration
	)
	c = NewChecker(processors)
	c.fits = func(hash, password string) bool {
		d, _ := time.ParseDuration(hash)
		time.Sleep(d)
		mu.Lock()
		defer mu.Unlock()
		sum += d
		return password == "secret"
	}
	t.Cleanup(func() { time.Sleep(time.Minute) }) // until the workers have rested
	return c, func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return sum
	}
}

// flood has clients guess passwords for 20 s, each from its source. wait returns the longest wait for a verdict.
func flood(t *testing.T, c *Checker, clients int, source func(i int) netip.Addr) (wait func() time.Duration) {
	var all sync.WaitGroup
	end, waits := time.Now().Add(20*time.Second), make([]time.Duration, clients)
	for i := range clients {
		all.Go(func() {
			for n := 0; time.Now().Before(end); n++ {
				began := time.Now()
				if c.Check(t.Context(), staff, source(i), "ann", fmt.Sprint(i, "-", n)) == Right {
					t.Error("a wrong password is accepted")
				}
				waits[i] = max(waits[i], time.Since(began))
				time.Sleep(time.Second)
			}
		})
	}
	return func() (longest time.Duration) {
		all.Wait()
		for _, w := range waits {
			longest = max(longest, w)
		}
		return longest
	}
}

func TestAFloodTakesItsShareOfTimeAndKeepsNobodyOut(t *testing.T) {
	for name, f := range map[string]struct {
		clients int
		source  func(int) netip.Addr
	}{
		"one source":       {2000, func(int) netip.Addr { return stranger }},
		"one IPv6 network": {2000, func(i int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i)) }},
		"200 sources":      {200, func(i int) netip.Addr { return netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, spent := fakeChecker(t, 0.25)
				start := time.Now()
				c.Check(t.Context(), staff, office, "ann", "secret")
				wait := flood(t, c, f.clients, f.source)
				time.Sleep(10 * time.Second)
				began := time.Now()
				if v := c.Check(t.Context(), staff, f.source(0), "ann", "secret"); v != Right || time.Since(began) > 0 {
					t.Errorf("a user who has signed in, at a source of the flood: %v after %v", v, time.Since(began))
				}
				if v := c.Check(t.Context(), staff, office, "bob", "secret"); v != Right || time.Since(began) > 400*time.Millisecond {
					t.Errorf("a new user at another source: %v after %v", v, time.Since(began))
				}
				if longest := wait(); longest > maxWait+time.Second {
					t.Errorf("an attempt has waited for %v", longest)
				}
				if share := float64(spent()) / float64(time.Since(start)); share > 0.26 || share < 0.2 {
					t.Errorf("comparisons took %.2f processors, want 0.25", share)
				}
			})
		})
	}
}

func TestUnknownNamesTakeAsLongAsKnownOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mixed := map[string]string{"ann": "1ms", "bob": "64ms"}
		seen := map[time.Duration]int{}
		for i := range 100 {
			var took [2]time.Duration
			for j := range took { // as on two balancers
				c, began := NewChecker(1), time.Now()
				c.fits = func(hash, _ string) bool { d, _ := time.ParseDuration(hash); time.Sleep(d); return true }
				if v := c.Check(t.Context(), NewUsers(maps.All(mixed)), office, fmt.Sprint("nobody", i), "secret"); v != Wrong {
					t.Fatalf("an unknown name with a user's password: %v", v)
				}
				took[j] = time.Since(began)
			}
			if seen[took[0]]++; took[0] != took[1] {
				t.Errorf("the same name takes %v", took)
			}
		}
		if len(seen) != 2 || seen[time.Millisecond] < 25 || seen[64*time.Millisecond] < 25 {
			t.Errorf("unknown names take %v, want the times of both users", seen)
		}
	})
}

func TestEqualAttemptsShareOneComparison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, spent := fakeChecker(t, 1)
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				if v := c.Check(t.Context(), staff, office, "ann", "secret"); v != Right {
					t.Errorf("verdict %v", v)
				}
			})
		}
		if all.Wait(); spent() != 64*time.Millisecond {
			t.Errorf("comparisons took %v", spent())
		}
	})
}

func TestAPasswordIsRememberedForItsHashOnly(t *testing.T) {
	c, name, word := NewChecker(1), []byte("ann"), []byte("secret")
	list := func(hash string) *Users { return NewUsers(maps.All(map[string]string{"ann": hash})) }
	users := list(hashes[0])
	if c.Remembered(users, name, word) || c.Check(t.Context(), users, office, "ann", "secret") != Right || !c.Remembered(list(hashes[0]), name, word) {
		t.Error("the password is remembered before its check, or not after a reload")
	}
	if c.Remembered(list(hashes[1]), name, word) || c.Remembered(users, []byte("bob"), word) || c.Remembered(users, name, name) {
		t.Error("it is remembered for another hash, name or password")
	}
	if n := testing.AllocsPerRun(100, func() { c.Remembered(users, name, word) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
