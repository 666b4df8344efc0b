package status

// Label is something that an operator should know about a container's labels.
type Label struct {
	Member string `json:"member"`
	Text   string `json:"text"`             // a clause
	Closed bool   `json:"closed,omitempty"` // a router gets no requests; otherwise a label is ignored
}
