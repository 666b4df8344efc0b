package lbcore

import (
	"bytes"
	"testing"
)

// However the bytes arrive, all records before the first handshake record pass, and a handshake then gets the rest.
func FuzzRecordGate(f *testing.F) {
	const data, request = "\x17\x03\x03\x00\x03\x16\x16\x16", "\x16\x03\x03\x00\x01\x00"
	for size := range uint8(20) {
		f.Add([]byte(data+"\x17\x03\x03\x00\x00"+data+request+data+request), size)
	}
	f.Fuzz(func(t *testing.T, in []byte, size uint8) {
		stop := 0
		for stop < len(in) && in[stop] != recordHandshake {
			if stop += recordHeaderLen; stop <= len(in) {
				stop += int(in[stop-2])<<8 | int(in[stop-1])
			}
		}
		var gate recordGate
		var passed []byte
		socket, buf := bytes.NewReader(in), make([]byte, 1+int(size))
		drain := func(inHandshake bool) {
			for {
				n, err := gate.read(buf, inHandshake, socket.Read)
				if err != nil {
					return
				}
				passed = append(passed, buf[:n]...)
			}
		}
		if drain(false); !bytes.Equal(passed, in[:min(stop, len(in))]) || gate.atHandshake() != (stop < len(in)) {
			t.Fatalf("%q has passed, want %d bytes; at a handshake: %v", passed, stop, gate.atHandshake())
		}
		if drain(true); !bytes.Equal(passed, in) {
			t.Fatalf("%q has passed, want all", passed)
		}
	})
}
