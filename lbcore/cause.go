package lbcore

// explained wraps an error, and replaces its message by one that tells the operator more.
type explained struct {
	err  error // may be nil
	text string
}

func (e explained) Error() string { return e.text }
func (e explained) Unwrap() error { return e.err }
