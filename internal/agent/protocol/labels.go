package protocol

import (
	"crypto/ed25519"
	"encoding/json"
)

// LabelsQuestion asks the agent of a container for its labels. They may have hashes of passwords, so an agent that
// knows the balancers' key wants a proof.
type LabelsQuestion struct {
	Challenge []byte `json:"challenge,omitempty"` // from an earlier answer
	Proof     []byte `json:"proof,omitempty"`     // see Sign
}

// Labels is the answer to a LabelsQuestion.
type Labels struct {
	Challenge []byte          `json:"challenge,omitempty"` // if set, Document is empty: sign this first
	Document  json.RawMessage `json:"document,omitempty"`  // whose hash the member announces
}

// Sign proves to agent that the balancer asker asks. q.Challenge must come from that agent.
func (q *LabelsQuestion) Sign(key ed25519.PrivateKey, asker, agent string) {
	q.Proof = ed25519.Sign(key, q.signed(asker, agent))
}

// Proven reports whether asker, a balancer that holds one of the private keys, asks agent this question.
func (q LabelsQuestion) Proven(keys []ed25519.PublicKey, asker, agent string) bool {
	return Proves(keys, q.signed(asker, agent), q.Proof)
}

func (q LabelsQuestion) signed(asker, agent string) []byte {
	q.Proof = nil
	return signedText("tandem labels question", asker, agent, q)
}
