package protocol

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"slices"
	"time"
)

// Any member with a gossip key can claim to be a balancer. So a balancer signs some questions with a key derived from the
// balancer key, of which agents hold only the public half. The signature covers the names of both ends and a challenge from
// the member that is asked. So a recorded question is useful for at most twice [ChallengeTime], and only to a member that
// claims to be the same balancer.

// ChallengeTime is how long a challenge is valid at least. It is valid for twice that time at most.
const ChallengeTime = time.Minute

// Signature is the last part of each question that can be signed.
type Signature struct {
	Challenge []byte `json:"challenge,omitempty"` // from an earlier answer
	Proof     []byte `json:"proof,omitempty"`     // see Sign
}

func (s *Signature) signature() *Signature { return s }

// Signable is a pointer to a question that embeds a [Signature].
type Signable interface {
	// Envelope returns the value whose JSON is signed: the kind of question, the names of both ends, and the question
	// without its proof. These bytes are part of the protocol.
	Envelope(asker, target string) any
	signature() *Signature
}

// Sign proves to target that the balancer asker asks q. The challenge must come from that target.
func Sign(q Signable, challenge []byte, key ed25519.PrivateKey, asker, target string) {
	s := q.signature()
	s.Challenge = challenge
	s.Proof = ed25519.Sign(key, signedText(q, asker, target))
}

// HasProof reports whether q has been signed, by whatever key.
func HasProof(q Signable) bool { return q.signature().Proof != nil }

// Proven reports whether asker, a balancer that holds the private half of one of the keys, asks target this question.
func Proven[Key ~[]byte](q Signable, keys []Key, asker, target string) bool {
	text := signedText(q, asker, target)
	return slices.ContainsFunc(keys, func(key Key) bool {
		return len(key) == ed25519.PublicKeySize && ed25519.Verify(ed25519.PublicKey(key), text, q.signature().Proof)
	})
}

func signedText(q Signable, asker, target string) []byte {
	b, err := json.Marshal(q.Envelope(asker, target))
	if err != nil { // cannot happen: there are only texts, bytes and numbers
		panic(err)
	}
	return b
}

// envelope is what a balancer signs for an agent.
type envelope struct {
	What         string
	Asker, Agent string
	Question     any
}

// Envelope implements [Signable].
func (q LogQuestion) Envelope(asker, agent string) any {
	q.Proof = nil
	return envelope{"tandem log question", asker, agent, q}
}

// Envelope implements [Signable].
func (q RestartQuestion) Envelope(asker, agent string) any {
	q.Proof = nil
	return envelope{"tandem restart question", asker, agent, q}
}

// Envelope implements [Signable].
func (q VisitQuestion) Envelope(asker, agent string) any {
	q.Proof = nil
	return envelope{"tandem visit question", asker, agent, q}
}

// Envelope implements [Signable].
func (q LabelsQuestion) Envelope(asker, agent string) any {
	q.Proof = nil
	return envelope{"tandem labels question", asker, agent, q}
}

// Signable returns the field of q that is set, or nil if that kind has no signature.
func (q Question) Signable() Signable {
	return map[Kind]Signable{KindLog: q.Log, KindRestart: q.Restart, KindVisit: q.Visit, KindLabels: q.Labels}[q.Kind()]
}

// Challenges makes a member's challenges from the time and a secret of this run, so that the member need not store them.
type Challenges struct{ Secret [32]byte }

// For returns the challenge for asker at the given time.
func (c Challenges) For(asker string, now time.Time) []byte {
	return c.of(asker, now.Unix()/int64(ChallengeTime/time.Second))
}

// Good reports whether challenge is the present one for asker, or the previous one.
func (c Challenges) Good(challenge []byte, asker string, now time.Time) bool {
	window := now.Unix() / int64(ChallengeTime/time.Second)
	return hmac.Equal(challenge, c.of(asker, window)) || hmac.Equal(challenge, c.of(asker, window-1))
}

// Signed reports whether asker has signed q for agent, with one of the keys and a challenge that is still good.
func (c Challenges) Signed(q Question, keys []ed25519.PublicKey, asker, agent string, now time.Time) bool {
	s := q.Signable()
	return s != nil && c.Good(s.signature().Challenge, asker, now) && Proven(s, keys, asker, agent)
}

func (c Challenges) of(asker string, window int64) []byte {
	h := hmac.New(sha256.New, c.Secret[:])
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(window)))
	h.Write([]byte(asker))
	return h.Sum(nil)
}
