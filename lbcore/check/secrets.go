package check

import (
	"bytes"
	"errors"
	"strings"
)

// minSecret is the minimum length of a word that hide treats as a secret. Hiding shorter words, such as PING, would
// remove too much of what an operator needs to see.
const minSecret = 8

// withoutQuery returns a path as error messages show it: without its query, which may contain a token.
func withoutQuery(path string) string {
	path, _, _ = strings.Cut(path, "?")
	return path
}

// hide masks the parts of a response that echo the request's query, header values or body, since these may be secrets.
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
