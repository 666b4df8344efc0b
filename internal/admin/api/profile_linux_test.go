package api

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/sys/profile"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestTheSocketsGroupGetsNoProfile(t *testing.T) {
	testenv.NeedRoot(t, "connecting as another user")
	t.Chdir(t.TempDir()) // only root may enter its parent
	l, err := net.Listen("unix", "socket")
	if err := errors.Join(err, os.Chmod(".", 0o755), os.Chmod("socket", 0o660)); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := Server{Profile: func(context.Context, string, profile.Request) ([]byte, error) { return nil, nil }}
	go s.Serve(t.Context(), l)
	for uid, want := range map[int]string{0: "HTTP/1.0 200", 65534: "HTTP/1.0 403"} {
		if got, err := testenv.AskAs(uid, "socket", "GET /v1/profile?kind=heap HTTP/1.0\r\n\r\n"); !strings.HasPrefix(got, want) {
			t.Errorf("user %d gets %.30q, %v", uid, got, err)
		}
	}
}

func TestAProfileThatCannotBeTakenGetsAdviceThatFitsAgents(t *testing.T) {
	t.Chdir(t.TempDir())
	c, heap := NewClient("socket"), profile.Request{Kind: profile.Heap}
	if _, err := c.Profile(t.Context(), "", heap); !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "agent.socket") {
		t.Errorf("without a socket: %v", err)
	}
}
