package proxy

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

// A control process of another version would end the connection at a message that it does not know.
func TestReportsArePackedOnlyForAControlProcessOfTheSameBuild(t *testing.T) {
	b := newHarness(t, time.Minute)
	for build, wantJSON := range map[string]bool{"": true, "another": true, ipc.Build(): false} {
		ours, its, err := ipc.Pair()
		if err != nil {
			t.Fatal(err)
		}
		conn, err := net.FileConn(ours)
		if err != nil {
			t.Fatal(err)
		}
		ours.Close()
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(testTimeout))
		if err := b.keeper.Send(&ipc.Link{Build: build}, its); err != nil {
			t.Fatal(err)
		}
		its.Close()
		var body []byte
		for !bytes.Contains(body, []byte("web")) { // a sign of life may come first
			var head [8]byte
			if _, err := io.ReadFull(conn, head[:]); err != nil {
				t.Fatal(err)
			}
			body = make([]byte, binary.BigEndian.Uint32(head[4:]))
			if _, err := io.ReadFull(conn, body); err != nil {
				t.Fatal(err)
			}
		}
		if json.Valid(body) != wantJSON {
			t.Errorf("control of the build %q got %q", build, body)
		}
	}
}
