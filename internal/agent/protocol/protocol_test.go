package protocol

import (
	"crypto/ed25519"
	"encoding/json"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestARequestHasExactlyOneKnownKind(t *testing.T) {
	for _, q := range []Question{
		{InFlight: &InFlightQuestion{}},
		{Log: &LogQuestion{Run: "a", After: 1 << 60, Last: 5, Process: "app"}},
	} {
		b, err := Encode(q)
		if err != nil {
			t.Fatal(err)
		}
		got, err := ParseQuestion(b)
		if diff := cmp.Diff(q, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", b, err, diff)
		}
	}
	for _, bad := range []string{"", "{}", "null", `{"new":{}}`, `{"in_flight":{},"log":{}}`, "[", strings.Repeat(" ", MaxBytes+1)} {
		if q, err := ParseQuestion([]byte(bad)); err == nil {
			t.Errorf("%.40q was taken for %+v", bad, q)
		}
	}
	if _, err := Encode(strings.Repeat("x", MaxBytes)); err == nil {
		t.Error("too much was encoded")
	}
}

func TestALogIsCutToWhatFitsAndGoesOnWithTheNextAnswer(t *testing.T) {
	all := Log{Run: "r", Next: 100}
	for i := range 100 {
		all.Lines = append(all.Lines, Line{Seq: uint64(i + 1), Time: time.Unix(int64(i), 0).UTC(), Process: "app", Stream: "out", Text: strings.Repeat("\x1b", 400)})
	}
	var got []Line
	for len(got) < 100 {
		l := Log{Run: "r", Next: 100, Lines: all.Lines[len(got):]}
		b, err := l.Fit()
		if err != nil || len(b) > MaxBytes {
			t.Fatalf("%d bytes, %v", len(b), err)
		}
		var answer Log
		if err := ParseAnswer(b, &answer); err != nil || len(answer.Lines) == 0 {
			t.Fatalf("%s: %v", b, err)
		}
		got = append(got, answer.Lines...)
		if answer.Next != uint64(len(got)) || answer.More != (len(got) < 100) {
			t.Fatalf("after %d lines: next %d, more %v", len(got), answer.Next, answer.More)
		}
	}
	if diff := cmp.Diff(all.Lines, got); diff != "" {
		t.Error(diff)
	}
	one := Log{Next: 7, Lines: []Line{{Seq: 7, Text: strings.Repeat("\x00", 32<<10)}}}
	b, err := one.Fit()
	if err != nil || len(b) > MaxBytes || len(one.Lines[0].Text) != 32<<10 {
		t.Fatalf("%d bytes, %v", len(b), err)
	}
	var answer Log
	if err := json.Unmarshal(b, &answer); err != nil || len(answer.Lines[0].Text) != maxLineBytes || !answer.Lines[0].Cut {
		t.Errorf("a line that is too long became %d bytes, %v", len(answer.Lines[0].Text), err)
	}
}

func FuzzQuestion(f *testing.F) {
	f.Add([]byte(`{"log":{"run":"x","after":3}}`))
	f.Add([]byte(`{"in_flight":{}}`))
	f.Add([]byte(`{"restart":{"id":"eA==","app":"10.0.0.1:80"}}`))
	f.Add([]byte(`{"visit":{"id":"eA==","url":"http://a/","at":"[fd00::1]:80","after":3}}`))
	same := cmp.Options{cmpopts.EquateEmpty(), cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })}
	f.Fuzz(func(t *testing.T, b []byte) {
		var l Log
		_ = ParseAnswer(b, &l)
		q, err := ParseQuestion(b)
		if err != nil {
			return
		}
		again, err := json.Marshal(q)
		if err != nil {
			t.Fatal(err)
		}
		back, err := ParseQuestion(again)
		if diff := cmp.Diff(q, back, same); err != nil && len(again) <= MaxBytes || diff != "" {
			t.Fatalf("%v\n%s", err, diff)
		}
	})
}

func TestAProofHoldsForOneSenderOneAgentAndALimitedTime(t *testing.T) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	other, _, _ := ed25519.GenerateKey(nil)
	keys := []ed25519.PublicKey{other, public}
	c := Challenges{Secret: [32]byte{1}}
	now := time.Unix(1_800_000_000, 0)
	q := LogQuestion{Last: 5, Process: "app"}
	if Proven(&q, keys, "lb1", "web1") {
		t.Error("proven without a proof")
	}
	if Sign(&q, c.For("lb1", now), private, "lb1", "web1"); !Proven(&q, keys, "lb1", "web1") {
		t.Fatal("not proven")
	}
	altered := q
	altered.Process = ""
	for what, proven := range map[string]bool{
		"by another asker":    Proven(&q, keys, "lb2", "web1"),
		"to another agent":    Proven(&q, keys, "lb1", "web2"),
		"with another key":    Proven(&q, keys[:1], "lb1", "web1"),
		"without any key":     Proven[[]byte](&q, nil, "lb1", "web1"),
		"with a key cut off":  Proven(&q, []ed25519.PublicKey{public[:31]}, "lb1", "web1"),
		"another question":    Proven(&altered, keys, "lb1", "web1"),
		"a challenge too old": c.Good(q.Challenge, "lb1", now.Add(2*ChallengeTime)),
		"another's challenge": c.Good(q.Challenge, "lb2", now),
		"of another run":      Challenges{}.Good(q.Challenge, "lb1", now),
		"no challenge":        c.Good(nil, "lb1", now),
	} {
		if proven {
			t.Errorf("%s: taken for good", what)
		}
	}
	if !c.Good(q.Challenge, "lb1", now.Add(ChallengeTime)) {
		t.Error("a challenge is good for less than said")
	}
}

// Balancers and agents of the last release sign and check these bytes.
func TestTheSignedBytesStayTheSame(t *testing.T) {
	s, at := Signature{Challenge: []byte{1}, Proof: []byte{2}}, netip.MustParseAddrPort("192.0.2.1:80")
	for _, c := range []struct {
		q          Signable
		kind, want string
	}{
		{&LogQuestion{Last: 5, Signature: s}, "log", `"last":5,`},
		{&LabelsQuestion{s}, "labels", ""},
		{&RestartQuestion{[]byte{3}, at, s}, "restart", `"id":"Aw==","app":"192.0.2.1:80",`},
		{&VisitQuestion{[]byte{3}, "/", at, 4, s}, "visit", `"id":"Aw==","url":"/","at":"192.0.2.1:80","after":4,`},
	} {
		want := `{"What":"tandem ` + c.kind + ` question","Asker":"lb1","Agent":"web1","Question":{` + c.want + `"challenge":"AQ=="}}`
		if got := signedText(c.q, "lb1", "web1"); string(got) != want {
			t.Errorf("the signature covers %s, want %s", got, want)
		}
	}
}
