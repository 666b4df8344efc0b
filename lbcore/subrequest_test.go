package lbcore

import (
	"bytes"
	"reflect"
	"testing"
	"testing/iotest"
)

// A response means the same however its bytes arrive.
func FuzzReadSubresponse(f *testing.F) {
	f.Add([]byte("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\nok"))
	f.Add([]byte("HTTP/1.1 403 Forbidden\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n"))
	f.Add([]byte("HTTP/1.0 401 Unauthorized\r\nA: b\r\n\r\nuntil the end"))
	f.Add([]byte("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok"))
	f.Fuzz(func(t *testing.T, data []byte) {
		data = data[:min(len(data), maxSubresponseBody)]
		buf := make([]byte, maxSubresponseHead)
		whole, _, err1 := readSubresponse(bytes.NewReader(data), buf)
		pieces, _, err2 := readSubresponse(iotest.OneByteReader(bytes.NewReader(data)), buf)
		if (err1 == nil) != (err2 == nil) || !reflect.DeepEqual(whole, pieces) {
			t.Errorf("at once: %v, %v; byte by byte: %v, %v", whole, err1, pieces, err2)
		}
	})
}
