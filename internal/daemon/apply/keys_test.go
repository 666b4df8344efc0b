package apply

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
)

// keyFile returns a file with a key for each letter.
func keyFile(letters string) (file []byte) {
	for _, letter := range []byte(letters) {
		file = append(base64.StdEncoding.AppendEncode(file, bytes.Repeat([]byte{letter}, 32)), '\n')
	}
	return file
}

func keysOf(letters string) [][]byte { return config.KeysIn(keyFile(letters)) }

func gossipKeysOf(inUse, inFile string) status.GossipKeys {
	return status.GossipKeys{InUse: fingerprintsIn(keyFile(inUse)), InFile: fingerprintsIn(keyFile(inFile))}
}

func TestAGossipKeyFileChangesOnlyTowardsTheKeysInUse(t *testing.T) {
	for _, c := range []struct {
		inUse, loaded, next string
		good, needsState    bool
	}{
		{"", "", "", true, false},
		{"o", "o", "n", false, false},
		{"on", "o", "o", true, false},
		{"on", "o", "on", true, false},
		{"on", "o", "n", false, false},
		{"no", "o", "o", true, true},
		{"no", "o", "n", true, false},
		{"no", "n", "o", false, false},
		{"n", "o", "o", true, true},
		{"n", "o", "n", true, false},
		{"n", "n", "o", false, false},
		{"n", "n", "no", false, false},
	} {
		keys, next := gossipKeysOf(c.inUse, c.loaded), &outline{cluster: config.Cluster{GossipKeys: keysOf(c.next)}}
		for variant := range 8 {
			was, restart := new(outline), variant&1 != 0
			if keys.Kept = variant&2 != 0; variant&4 != 0 {
				was.stateDir = "/elsewhere"
			}
			lost := c.needsState && restart && (!keys.Kept || was.stateDir != "")
			if err := was.checkGossip(keys, next, restart); (err == nil) != (c.good && !lost) {
				t.Errorf("%+v, variant %03b: %v", c, variant, err)
			}
		}
	}
}

func TestABalancerThatCatchesUpTakesOnlyANewerGossipKey(t *testing.T) {
	for _, c := range []struct {
		uses, file, peerUses, peerFile, want string
		restart                              bool
	}{
		{"o", "o", "n", "n", "n", true},
		{"on", "o", "n", "n", "n", true},
		{"no", "o", "n", "n", "n", true},
		{"n", "o", "n", "n", "n", false},
		{"no", "o", "no", "o", "o", false},
		{"n", "n", "no", "o", "n", false},
		{"n", "o", "", "n", "n", false},
		{"n", "n", "", "o", "", false},
	} {
		file, restart, err := followGossip(gossipKeysOf(c.uses, c.file), keyFile(c.file), keyFile(c.peerFile), fingerprintsIn(keyFile(c.peerUses)))
		if (err != nil) != (c.want == "") || err == nil && (!bytes.Equal(file, keyFile(c.want)) || restart != c.restart) {
			t.Errorf("%+v: %s, restart %v, %v", c, file, restart, err)
		}
	}
}

func TestTheHistoryTellsAnOldBalancerKeyFromANewOne(t *testing.T) {
	for _, c := range []struct {
		was, is, signed string
		want            rollout.KeyStep
	}{
		{"a", "ab", "a", rollout.KeysChange},
		{"ab", "ba", "aa", rollout.NewKeySigns},
		{"ba", "b", "aab", rollout.KeysChange},
		{"ba", "ab", "aab", rollout.OldKeySigns},
		{"ab", "ba", "aaba", rollout.NewKeySigns},
		{"b", "bc", "aabb", rollout.KeysChange},
		{"b", "ba", "aabb", ""},
		{"b", "ba", "a", ""}, // it was replaced by reloads
	} {
		if got, err := balancerKeyStep(keysOf(c.was), keysOf(c.is), keysOf(c.signed)); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestABalancerThatDoesNotStartGoesBackWithItsPresentKeys(t *testing.T) {
	keyed := func(name, gossip, balancer string) *config.Bundle {
		b := version(name)
		b.Text = bytes.Replace(b.Text, []byte("[cluster]"), []byte("[cluster]\ngossip_key_file = '"+name+"'"), 1)
		b.Files[name], b.Files["balancer.key"] = config.File{Data: keyFile(gossip)}, config.File{Data: keyFile(balancer)}
		return b
	}
	for balancer, confirmBy := range map[string]time.Time{"ba": {}, "b": time.Now()} {
		p, before, tried := newPlace(t), keyed("old ü?.key", "o", "ba"), keyed("new.key", "n", "b")
		p.install(tried)
		s := store{p.path}
		data, _ := json.Marshal(before)
		sum, err := s.Keep(data)
		line := rollout.Line{Versions: []rollout.Version{{ID: "tried", Sum: tried.Sum()}}}
		if err := errors.Join(err, s.Save(&rollout.Ledger{Trial: &rollout.Trial{Line: line, Before: sum, Active: true, ConfirmBy: confirmBy}})); err != nil {
			t.Fatal(err)
		}
		if back, err := Abandon(p.path, "lb1", errors.New("no")); !back || err != nil || p.loaded() != keyed("old ü?.key", "n", balancer).Sum() {
			t.Errorf("%v, %v; want the old text with the keys n and %s", back, err, balancer)
		}
	}
}
