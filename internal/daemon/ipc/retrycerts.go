package ipc

// RetryCerts is an operator's command to repeat failed orders of certificates now. The keeper answers control with an
// [Outcome], and passes the message to the process that orders.
type RetryCerts struct {
	ID uint64 `json:"id"`
}

func (*RetryCerts) kind() Kind { return kindRetryCerts }
