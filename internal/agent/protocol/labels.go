package protocol

import (
	"encoding/json"
)

// LabelsQuestion asks the agent of a container for its labels. They may have hashes of passwords, so an agent that
// knows the balancers' key wants a proof.
type LabelsQuestion struct {
	Signature
}

// Labels is the answer to a LabelsQuestion.
type Labels struct {
	Challenge []byte          `json:"challenge,omitempty"` // if set, Document is empty: sign this first
	Document  json.RawMessage `json:"document,omitempty"`  // whose hash the member announces
}
