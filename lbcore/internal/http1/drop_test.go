package http1

import (
	"regexp"
	"testing"
)

func TestOtherPunctuationDoesNotHideAFieldFromAPattern(t *testing.T) {
	for name, dropped := range map[string]bool{"x-auth-user": true, "x_auth_user": true, "x.auth.user": true, "x-author": false} {
		h := head{buf: []byte(name), fields: []field{{nameEnd: uint16(len(name))}}}
		if h.DropMatching([]*regexp.Regexp{regexp.MustCompile("^x-auth-")}); h.fields[0].named != dropped {
			t.Errorf("%s: dropped is %v", name, !dropped)
		}
	}
}
