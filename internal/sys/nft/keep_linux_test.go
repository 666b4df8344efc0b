package nft_test

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/nft"
	"github.com/tandem-lb/tandem/internal/test/testenv"
	"golang.org/x/sys/unix"
)

const keptName = "tandem_kept"

var portNine = [][]byte{nft.Key(nft.Port(9))}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eachProtection runs f for each protection that this kernel has. The owner keeps a table that drops datagrams to the
// ports in the set "shut", which is port 9, and notes these in the set "seen".
func eachProtection(t *testing.T, f func(t *testing.T, owner *nft.Conn, p nft.Protection)) {
	for name, limit := range map[string]nft.Protection{"up-to-owner": nft.ByOwner, "up-to-twin": nft.ByTwin, "unprotected": nft.Unprotected} {
		t.Run(name, func(t *testing.T) {
			inHost(t, func() {
				owner := open(t)
				owner.Limit(limit)
				p, err := owner.Protection()
				succeed(t, err)
				port := nft.Load{Base: nft.TransportHeader, Offset: 2, Len: 2}
				var b nft.Batch
				b.Keep(nft.Netdev, keptName, nft.AllChains)
				for _, set := range []string{"shut", "seen"} {
					b.KeySet(nft.Netdev, keptName, nft.KeySet{Name: set, Key: []nft.Field{nft.Service}})
				}
				b.Elements(nft.Netdev, keptName, "shut", portNine)
				b.SubChain(nft.Netdev, keptName, "refuse")
				b.Rule(nft.Netdev, keptName, "refuse", nft.AddTo("seen", port), nft.Count, nft.Drop)
				b.Chain(nft.Netdev, keptName, nft.Chain{Name: "in", Hook: nft.HookIngress, Device: "lo"})
				b.Rule(nft.Netdev, keptName, "in", nft.Protocol(unix.IPPROTO_UDP), nft.In("shut", port), nft.Goto("refuse"))
				succeed(t, owner.Commit(&b))
				if passes(t) || !owner.Intact(nft.Netdev, keptName) {
					t.Fatal("the new table is not in force, or not intact")
				}
				f(t, owner, p)
			})
		})
	}
}

func runNft(t *testing.T, command string) string {
	t.Helper()
	if _, err := exec.LookPath("nft"); err != nil {
		testenv.Missing(t, "nft: apt-get install nftables")
	}
	out, err := exec.Command("nft", command).CombinedOutput()
	if err != nil {
		t.Fatalf("nft %s: %v: %s", command, err, out)
	}
	return string(out)
}

func TestAKeptTableOutlivesItsOwnerWithWhatItHasLearned(t *testing.T) {
	eachProtection(t, func(t *testing.T, owner *nft.Conn, _ nft.Protection) {
		succeed(t, owner.Close())
		next := open(t)
		if seen, err := next.KeyCounts(nft.Netdev, keptName, "seen"); len(seen) != 1 {
			t.Errorf("it has seen %v, %v", seen, err)
		}
		if left, err := next.Unowned(nft.Netdev, "tandem"); len(left) != 1 || passes(t) {
			t.Errorf("%v are left, %v; want one that is in force", left, err)
		}
		succeed(t, next.Remove(nft.Netdev, keptName))
		if !passes(t) {
			t.Error("it is in force after its removal")
		}
	})
}

func TestAKeptTableIsOneTableToEverybody(t *testing.T) {
	eachProtection(t, func(t *testing.T, owner *nft.Conn, p nft.Protection) {
		if counts, err := owner.Counters(nft.Netdev, keptName); len(counts) != 2 || counts["refuse"].Packets != 1 {
			t.Errorf("one datagram is counted as %v, %v", counts, err)
		}
		other, protected := open(t), p != nft.Unprotected
		if all, err := other.Tables(); len(all) != 1 || all[0].Name != keptName || owner.Owns(all[0]) != protected {
			t.Errorf("the tables are %+v, %v", all, err)
		}
		if err := other.Remove(nft.Netdev, keptName); errors.Is(err, nft.ErrOwned) != protected {
			t.Errorf("another process removes it: %v", err)
		}
	})
}

func TestAKeptTableWorksAndChangesAfterAFlush(t *testing.T) {
	eachProtection(t, func(t *testing.T, owner *nft.Conn, p nft.Protection) {
		runNft(t, "flush ruleset")
		if intact, inForce := owner.Intact(nft.Netdev, keptName), !passes(t); intact != (p == nft.ByOwner) || inForce != (p != nft.Unprotected) {
			t.Errorf("with protection %d: intact %v, in force %v", p, intact, inForce)
		}
		var b nft.Batch
		b.Forget(nft.Netdev, keptName, "shut", portNine)
		if err := owner.Commit(&b); (err != nil) != (p == nft.Unprotected) || !passes(t) {
			t.Errorf("the port was not opened: %v", err)
		}
		succeed(t, owner.Remove(nft.Netdev, keptName))
		if left := runNft(t, "list tables"); left != "" {
			t.Errorf("this is left: %s", left)
		}
	})
}

func TestATableFollowsItsTwinThoughItLacksAKey(t *testing.T) {
	eachProtection(t, func(t *testing.T, owner *nft.Conn, p nft.Protection) {
		var b nft.Batch
		b.Forget(nft.Netdev, keptName, "seen", portNine)
		if p == nft.ByTwin {
			succeed(t, open(t).Commit(&b))
		}
		b.Forget(nft.Netdev, keptName, "shut", portNine)
		succeed(t, owner.Commit(&b))
		if !passes(t) {
			t.Error("the port is still shut")
		}
		if err := owner.Commit(&b); !errors.Is(err, nft.ErrNotFound) {
			t.Errorf("keys that both lack: %v; want ErrNotFound", err)
		}
	})
}

func TestACheckChangesNothing(t *testing.T) {
	inHost(t, func() {
		c, b := open(t), dropDiscard(0)
		if err := c.Check(b); err != nil || !passes(t) {
			t.Errorf("a good batch was refused or carried out: %v", err)
		}
		b.Delete(nft.Netdev, "none")
		if err := c.Check(b); !errors.Is(err, nft.ErrNotFound) {
			t.Errorf("a bad batch: %v", err)
		}
	})
}
