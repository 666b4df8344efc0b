package check

import (
	"bytes"
	"errors"
	"strings"
)

// minSecret is the length from which a word of a request is hidden where a response repeats it. Shorter ones, such as
// PING, would hide too much of what an operator needs to see.
const minSecret = 8

// withoutQuery returns a path as reasons show it. Its query may have a token.
func withoutQuery(path string) string {
	path, _, _ = strings.Cut(path, "?")
	return path
}

// hide removes from a response what it repeats of the request's query, header values and body.
func (a *Asker) hide(response []byte) []byte {
	_, query, _ := strings.Cut(a.q.Path, "?")
	sent := []string{query, a.q.Send}
	for _, h := range a.q.Headers {
		sent = append(sent, h[1])
	}
	words := strings.FieldsFunc(strings.Join(sent, " "), func(r rune) bool { return r <= ' ' || strings.ContainsRune(`&=;,"`, r) })
	for _, secret := range append([]string{query}, words...) {
		if len(secret) >= minSecret {
			response = bytes.ReplaceAll(response, []byte(secret), []byte("***"))
		}
	}
	return response
}

// hideInError is hide for an error that may quote a malformed response.
func (a *Asker) hideInError(err error) error {
	if text := string(a.hide([]byte(err.Error()))); text != err.Error() {
		return errors.New(text)
	}
	return err
}
