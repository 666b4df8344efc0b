package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
)

// bindRequest is an anonymous bind of LDAPv3 with the message ID 1 (RFC 4511, 4.2). The other constants are the BER
// tags in its response.
const (
	bindRequest = "\x30\x0c\x02\x01\x01\x60\x07\x02\x01\x03\x04\x00\x80\x00"

	berSequence, berEnumerated, ldapBindResponse = 0x30, 0x0a, 0x61
)

func (a *Asker) probeLDAP(ctx context.Context, c net.Conn, _ string) error {
	if _, err := io.WriteString(c, bindRequest); err != nil {
		return fmt.Errorf("cannot send: %w", failureCause(ctx, err))
	}
	buf := make([]byte, 0, maxMessage)
	for {
		n, err := c.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		code, words, more := parseBindResponse(buf)
		switch {
		case !more && code == 0:
			return nil
		case !more && code < 0, len(buf) == cap(buf):
			return unhealthy("the response is not an LDAP bind response: %s", quote(buf))
		case !more:
			return unhealthy("the anonymous bind failed with LDAP result code %d: %s", code, quote(words))
		case errors.Is(err, io.EOF):
			return errors.New("no answer: the connection ended")
		case err != nil:
			return fmt.Errorf("no answer: %w", failureCause(ctx, err))
		}
	}
}

// parseBindResponse reads the result code of a bind, and the server's diagnostic message. code is -1 if b is not a bind
// response. more reports that b is incomplete, so that more must be read.
func parseBindResponse(b []byte) (code int, words []byte, more bool) {
	tag, message, _, more := cutBER(b)
	if more && (len(b) == 0 || b[0] == berSequence) {
		return -1, nil, true
	}
	_, _, rest, _ := cutBER(message) // skip the message ID
	answer, result, _, _ := cutBER(rest)
	kind, value, rest, _ := cutBER(result)
	if tag != berSequence || answer != ldapBindResponse || kind != berEnumerated || len(value) != 1 {
		return -1, nil, false
	}
	_, _, rest, _ = cutBER(rest) // skip matchedDN
	_, words, _, _ = cutBER(rest)
	return int(value[0]), words, false
}

// cutBER cuts the first BER element off b. It accepts all lengths that LDAP allows, since servers do not
// always write them in the shortest way. The tag is 0 if there is no element.
func cutBER(b []byte) (tag byte, value, rest []byte, more bool) {
	if len(b) < 2 {
		return 0, nil, nil, true
	}
	n, at := int(b[1]), 2
	if n >= 0x80 {
		at += n & 0x7f
		if n == 0x80 || at > 6 {
			return 0, nil, nil, false
		}
		if len(b) < at {
			return 0, nil, nil, true
		}
		n = 0
		for _, c := range b[2:at] {
			n = n<<8 | int(c)
		}
	}
	if n > maxMessage {
		return 0, nil, nil, false
	}
	if len(b)-at < n {
		return 0, nil, nil, true
	}
	return b[0], b[at : at+n], b[at+n:], false
}
