package ipc

// RetryCerts is an operator's command to repeat failed orders of certificates now. The keeper answers control with an
// [Outcome], and passes the message to the process that orders.
type RetryCerts struct {
	ID uint64 `json:"id"`
	// NewKey orders the certificates of Names instead, although they are not due. The keeper takes no names for all.
	NewKey bool     `json:"new_key,omitempty"`
	Names  []string `json:"names,omitempty"`
}

func (*RetryCerts) kind() Kind { return kindRetryCerts }
