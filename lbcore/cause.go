package lbcore

// explained is an error in plainer words.
type explained struct {
	err  error // may be nil
	text string
}

func (e explained) Error() string { return e.text }
func (e explained) Unwrap() error { return e.err }
