package membership

import (
	"bytes"
	"crypto/ed25519"
	"strconv"
	"testing"
	"time"
)

func TestASignatureCountsForOneCommandToOneRunForAShortTime(t *testing.T) {
	public, key, _ := ed25519.GenerateKey(nil)
	_, otherKey, _ := ed25519.GenerateKey(nil)
	receiver := func() *Cluster {
		return &Cluster{commands: newCommands(), challenges: newChallenges(), cfg: Config{
			TrustedKeys:    func() []ed25519.PublicKey { return []ed25519.PublicKey{public} },
			NeedsSignature: func(q []byte) bool { return string(q) == "change" },
		}}
	}
	c, now := receiver(), time.Now()
	authorized := func(c *Cluster, from string, o command, now time.Time) bool {
		t.Helper()
		o, err := decodeCommand(encodeCommand(o))
		if err != nil {
			t.Fatal(err)
		}
		o, s, err := unwrap(o)
		return err == nil && c.authorized(from, o, s, now)
	}
	if !authorized(c, "lb1#1", command{op: cmdListKeys}, now) || !authorized(c, "lb1#1", command{op: cmdAsk, body: []byte("status")}, now) {
		t.Error("a command that changes nothing needs a signature")
	}
	for op := byte(cmdAddKey); op < cmdSigned; op++ {
		plain, challenge := command{7, "lb2#1", op, []byte("change")}, c.challenges.issue(now)
		good := sign(key, "lb1#1", plain, challenge)
		if !authorized(c, "lb1#1", good, now.Add(challengeTime)) {
			t.Errorf("kind %d: a signed command is refused", op)
		}
		invented := bytes.Clone(challenge)
		invented[7]++
		asEvent := bytes.Clone(good.body)
		asEvent[challengeSize+ed25519.SignatureSize] = map[bool]byte{false: cmdEvent, true: cmdUseKey}[op == cmdEvent]
		for what, ok := range map[string]bool{
			"unsigned":                   authorized(c, "lb1#1", plain, now),
			"signed with another key":    authorized(c, "lb1#1", sign(otherKey, "lb1#1", plain, challenge), now),
			"with an invented challenge": authorized(c, "lb1#1", sign(key, "lb1#1", plain, invented), now),
			"from another sender":        authorized(c, "app#1", good, now),
			"with another number":        authorized(c, "lb1#1", command{8, good.target, good.op, good.body}, now),
			"for another member":         authorized(c, "lb1#1", command{7, "lb3#1", good.op, good.body}, now),
			"of another kind":            authorized(c, "lb1#1", command{7, good.target, good.op, asEvent}, now),
			"after a restart":            authorized(receiver(), "lb1#1", good, now),
			"too late":                   authorized(c, "lb1#1", good, now.Add(challengeTime+time.Second)),
		} {
			if ok {
				t.Errorf("kind %d: a command counts %s", op, what)
			}
		}
	}

	event := sign(key, "lb1#1", command{0, "lb2#1", cmdEvent, nil}, c.challenges.issue(time.Now()))
	for i := range maxSeen + 1 {
		s := seenCommand{"lb1#1", uint64(i)}
		if _, again := c.commands.admit(s); again || !authorized(c, "lb1#1", event, time.Now()) {
			t.Fatal("refused at command " + strconv.Itoa(i))
		}
		c.commands.done(s, true)
	}
	if authorized(c, "lb1#1", event, time.Now()) {
		t.Error("an event can be repeated once its number is forgotten")
	}
}

func FuzzUnwrap(f *testing.F) {
	public, key, _ := ed25519.GenerateKey(nil)
	c := &Cluster{commands: newCommands(), challenges: newChallenges(), cfg: Config{TrustedKeys: func() []ed25519.PublicKey { return []ed25519.PublicKey{public} }}}
	f.Add(sign(key, "lb1#1", command{op: cmdEvent}, make([]byte, challengeSize)).body)
	f.Fuzz(func(t *testing.T, body []byte) {
		o, s, err := unwrap(command{op: cmdSigned, body: body})
		if err == nil && c.changes(o) && c.authorized("lb1#1", o, s, time.Now()) {
			t.Errorf("authorized without a challenge: %+v", o)
		}
	})
}
