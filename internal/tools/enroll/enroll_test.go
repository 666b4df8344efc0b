package enroll

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"
)

var loopback = netip.MustParseAddrPort("127.0.0.1:0")

func open(t *testing.T) *Invitation {
	t.Helper()
	i, err := Open(loopback)
	if err != nil {
		t.Fatal(err)
	}
	return i
}

func TestAJoinerGetsTheFilesOnce(t *testing.T) {
	i := open(t)
	gave := 0
	type result struct {
		guest Joiner
		err   error
	}
	ended := make(chan result, 1)
	go func() {
		g, err := i.Wait(t.Context(), func(g Joiner) (Files, error) {
			if gave++; gave == 1 {
				return nil, errors.New("not yet")
			}
			return Files{"a.key": []byte("secret")}, nil
		})
		ended <- result{g, err}
	}()

	// A guest with a wrong secret gets no files. A guest that meets a wrong certificate sends no secret.
	wrong := *i
	wrong.token = append(append([]byte(nil), i.token[:tokenLen-1]...), i.token[tokenLen-1]^1)
	if _, _, err := Accept(t.Context(), wrong.Token(), Joiner{Name: "thief"}); err == nil || !strings.Contains(err.Error(), "not the one that was given") {
		t.Errorf("with another secret: %v", err)
	}
	wrong.token = append([]byte(nil), i.token...)
	wrong.token[20] ^= 1
	if _, _, err := Accept(t.Context(), wrong.Token(), Joiner{Name: "lb2"}); err == nil || !strings.Contains(err.Error(), "is not the one that issued the token") {
		t.Errorf("with another fingerprint: %v", err)
	}

	if _, _, err := Accept(t.Context(), i.Token(), Joiner{Name: "lb2"}); err == nil || !strings.Contains(err.Error(), "not yet") {
		t.Errorf("a host that cannot give: %v", err)
	}
	files, from, err := Accept(t.Context(), " echo "+i.Token()+" | sudo tandem init --join\r\n", Joiner{Name: "lb2"})
	if err != nil || string(files["a.key"]) != "secret" || from != loopback.Addr() {
		t.Fatalf("%q from %v, %v", files, from, err)
	}
	if r := <-ended; r.err != nil || r.guest.Name != "lb2" || r.guest.Addr != loopback.Addr() {
		t.Errorf("%+v", r)
	}
	if _, _, err := Accept(t.Context(), i.Token(), Joiner{Name: "lb3"}); err == nil || !strings.Contains(err.Error(), "127.0.0.1 does not wait") {
		t.Errorf("a second guest: %v", err)
	}
}

func TestAnInvitationEndsWithItsTime(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := open(t).Wait(ctx, nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func FuzzParseToken(f *testing.F) {
	i, err := Open(loopback)
	if err != nil {
		f.Fatal(err)
	}
	i.Close()
	f.Add(i.Token())
	f.Add("tandem-")
	f.Fuzz(func(t *testing.T, text string) {
		at, print, secret, err := parseToken(text)
		if err == nil && (!at.IsValid() || len(print) != 32 || len(secret) != secretLen) {
			t.Errorf("%q is %v, %x, %x", text, at, print, secret)
		}
	})
}
