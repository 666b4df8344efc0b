package sockdiag

import (
	"encoding/binary"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestADatagramOfTheKernelIsReadToItsEnd(t *testing.T) {
	message := func(kind uint16, seq uint32, body ...byte) []byte {
		out := binary.NativeEndian.AppendUint32(nil, uint32(16+len(body)))
		out = binary.NativeEndian.AppendUint16(out, kind)
		out = binary.NativeEndian.AppendUint16(out, 0)
		out = binary.NativeEndian.AppendUint32(out, seq)
		out = append(out, 0, 0, 0, 0)
		return append(append(out, body...), make([]byte, -len(body)&3)...)
	}
	seen := ""
	each := func(b []byte) error { seen += string(b[:1]); return nil }
	data := slices.Concat(
		message(msgTCPSockets, 7, 'a', 0), message(msgTCPSockets, 6, 'x'),
		message(unix.NLMSG_DONE, 6), message(msgTCPSockets, 7, 'b', 0, 0), message(unix.NLMSG_DONE, 7),
		message(msgTCPSockets, 7, 'y'))
	if done, err := eachMessage(data, 7, each); !done || err != nil || seen != "ab" {
		t.Errorf("%q, done %v, %v; want what answers question 7, to its end", seen, done, err)
	}
	if _, err := eachMessage(message(unix.NLMSG_ERROR, 7, 0xfe, 0xff, 0xff, 0xff), 7, each); err == nil {
		t.Error("ENOENT is no error")
	}
	for cut := 16; cut < 20; cut++ {
		if done, err := eachMessage(message(unix.NLMSG_ERROR, 7, 0, 0, 0, 0)[:cut], 7, each); err == nil || done {
			t.Errorf("an error cut at %d: done %v, %v", cut, done, err)
		}
	}
}

func FuzzKernelsAnswer(f *testing.F) {
	f.Add([]byte{20, 0, 0, 0, 18, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0})
	f.Add(make([]byte, diagMessageLen+8))
	f.Fuzz(func(_ *testing.T, data []byte) {
		eachMessage(data, 7, func([]byte) error { return nil })
		if len(data) >= diagMessageLen {
			decodeSocket(data)
		}
	})
}
