package membership

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"time"
)

// Every member has the gossip key, and can claim any name and role. So a member that has Config.TrustedKeys changes
// nothing unless the command is signed:
//
//  1. The sender sends the plain command. A member that needs no signature carries it out.
//  2. Otherwise the member refuses it with [ErrNotSigned] and a challenge.
//  3. The sender sends it again as a cmdSigned, whose signature covers the challenge, the wire names of both ends,
//     the command's id and the command.
//
// A recorded command therefore cannot be replayed to another member, or to the same member after a restart. It also
// expires after challengeTime. Until then the receiver remembers the command's id, and so recognizes a replay.

// challengeTime is how long a challenge is valid. It covers all tries of a command.
const challengeTime = 2 * commandTries * commandTimeout

// ErrNotSigned means that a member obeys only commands that are signed with a key that it trusts.
var ErrNotSigned = errors.New("it needs a signature by its balancer key; run the command on a balancer that has that key and the newest version")

// challenges issues and checks challenges. A challenge is the time since this member started, followed by an HMAC of
// that time, so issued challenges need not be stored.
type challenges struct {
	began  time.Time
	secret [32]byte
}

const challengeSize = 8 + 16

func newChallenges() challenges {
	c := challenges{began: time.Now()}
	rand.Read(c.secret[:]) // never fails, as its documentation says
	return c
}

func (c challenges) issue(now time.Time) []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(now.Sub(c.began)))
	h := hmac.New(sha256.New, c.secret[:])
	h.Write(b)
	return h.Sum(b)[:challengeSize]
}

// issuedAt returns when a challenge was issued, and whether c has really issued it. The challenge must have
// challengeSize bytes.
func (c challenges) issuedAt(challenge []byte) (time.Time, bool) {
	at := c.began.Add(time.Duration(binary.BigEndian.Uint64(challenge)))
	return at, hmac.Equal(challenge, c.issue(at))
}

// signedText is what the signature of o covers. from is the wire name of the sender.
func signedText(from string, o command, challenge []byte) []byte {
	b := append([]byte("tandem command 1\n"), challenge...)
	b = append(binary.AppendUvarint(b, uint64(len(from))), from...)
	return append(b, encodeCommand(o)...)
}

// sign returns o as a cmdSigned. Its body is the challenge, the signature, and the kind and the arguments of o.
func sign(key ed25519.PrivateKey, from string, o command, challenge []byte) command {
	o.body = slices.Concat(challenge, ed25519.Sign(key, signedText(from, o, challenge)), []byte{o.op}, o.body)
	o.op = cmdSigned
	return o
}

// signature is what a cmdSigned adds to a command.
type signature struct{ challenge, bytes []byte }

// unwrap returns the command within a cmdSigned. It returns other commands as they are, without a signature.
func unwrap(o command) (command, *signature, error) {
	const head = challengeSize + ed25519.SignatureSize
	if o.op != cmdSigned {
		return o, nil, nil
	}
	if len(o.body) <= head || o.body[head] < cmdListKeys || o.body[head] >= cmdSigned {
		return command{}, nil, errors.New("malformed signed command")
	}
	s := &signature{o.body[:challengeSize], o.body[challengeSize:head]}
	o.op, o.body = o.body[head], o.body[head+1:]
	return o, s, nil
}

// changes reports whether a command changes this member, and may therefore need a signature.
func (c *Cluster) changes(o command) bool {
	if o.op == cmdAsk {
		return c.cfg.NeedsSignature != nil && c.cfg.NeedsSignature(o.body)
	}
	return o.op != cmdListKeys
}

// authorized reports whether o may be carried out. s is nil if o was not signed.
func (c *Cluster) authorized(from string, o command, s *signature, now time.Time) bool {
	if c.cfg.TrustedKeys == nil || !c.changes(o) {
		return true
	}
	keys := c.cfg.TrustedKeys()
	if len(keys) == 0 || s == nil {
		return len(keys) == 0
	}
	issued, ok := c.challenges.issuedAt(s.challenge)
	if !ok || now.Sub(issued) > challengeTime || !c.commands.remembersSince(issued) {
		return false
	}
	text := signedText(from, o, s.challenge)
	return slices.ContainsFunc(keys, func(key ed25519.PublicKey) bool {
		return len(key) == ed25519.PublicKeySize && ed25519.Verify(key, text, s.bytes)
	})
}
