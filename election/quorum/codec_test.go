package quorum

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"testing"
)

var (
	balancerKey = []byte("the key that only balancers have")
	testKey     = Key(balancerKey, "w")
	testKeys    = map[string][][]byte{"w": {Key(balancerKey, "old"), testKey}, "a": {Key(balancerKey, "a")}}

	testRound   = Round{Voter: "w", Group: "vip", Node: "a", Boot: 1, Sent: 2}
	testRequest = Request{Round: testRound, Wish: Ask, Lease: MinLease, Ticket: 3, List: 4}
	testVote    = Vote{Round: testRound, Answer: Granted, Holder: "a", Ticket: 3}
)

// opens reports whether b passes as a request to w or as a vote.
func opens(b []byte) bool {
	_, _, notRequest := OpenRequest(b, testKeys["w"])
	_, notVote := OpenVote(b, testKeys)
	return notRequest == nil || notVote == nil
}

// Balancers and witnesses of different versions work together only while these bytes stay the same.
func TestTheBytesOnTheWire(t *testing.T) {
	request, vote := testRequest.Seal(testKey), testVote.Seal(testKey)
	for want, b := range map[string][]byte{
		"545101720177037669700161000000000000000100000000000000020000000000000003020000000005f5e100000000000000000453f9fd1838e11dcca6ca500174dc3656": request,
		"545101760177037669700161000000000000000100000000000000020000000000000003020161b10e585b28e0a2ed6df96511bb001e7d":                             vote,
	} {
		if got := hex.EncodeToString(b); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if r, key, err := OpenRequest(request, testKeys["w"]); r != testRequest || !bytes.Equal(key, testKey) || err != nil {
		t.Errorf("got %+v, %v", r, err)
	}
	if v, err := OpenVote(vote, testKeys); v != testVote || err != nil {
		t.Errorf("got %+v, %v", v, err)
	}
	if !IsRequest(request) || IsRequest(vote) || !IsVote(vote) || IsVote(request) {
		t.Error("a request and a vote are confused")
	}
}

func TestAnAlteredDatagramIsRefused(t *testing.T) {
	for _, b := range [][]byte{testRequest.Seal(testKey), testVote.Seal(testKey)} {
		for i := range b {
			altered := slices.Clone(b)
			altered[i] ^= 1
			if opens(altered) || opens(b[:i]) || opens(append(slices.Clone(b), 0)) {
				t.Errorf("%x opens if altered or cut at %d, or longer", b, i)
			}
		}
	}
}

func TestAWitnessCannotSpeakForAnotherVoter(t *testing.T) {
	forged := testVote
	forged.Voter = "a"
	if _, err := OpenVote(forged.Seal(testKey), testKeys); !errors.Is(err, ErrTag) {
		t.Errorf("its vote for another voter: %v", err)
	}
	if _, _, err := OpenRequest(testRequest.Seal(testKey), testKeys["a"]); !errors.Is(err, ErrTag) {
		t.Errorf("its request to another voter: %v", err)
	}
	if _, _, err := OpenRequest(testRequest.Seal(nil), [][]byte{{}}); !errors.Is(err, ErrTag) {
		t.Errorf("a request with an empty key: %v", err)
	}
}

func TestValuesAtAndBeyondTheBounds(t *testing.T) {
	longest := strings.Repeat("x", maxNameLen)
	largest := Vote{Voter: longest, Group: longest, Node: longest, Boot: 1, Sent: 1, Holder: longest}.Seal(testKey)
	if _, err := OpenVote(largest, map[string][][]byte{longest: {testKey}}); err != nil || len(largest) != MaxDatagram {
		t.Errorf("the largest vote has %d bytes: %v", len(largest), err)
	}
	for _, change := range []func(*Request){
		func(r *Request) { r.Lease = MinLease - 1 },
		func(r *Request) { r.Lease = MaxLease + 1 },
		func(r *Request) { r.Wish = numWishes },
		func(r *Request) { r.Boot = 0 },
		func(r *Request) { r.Sent = 0 },
		func(r *Request) { r.Node = "" },
		func(r *Request) { r.Group = longest + "x" },
	} {
		r := testRequest
		if change(&r); opens(r.Seal(testKey)) {
			t.Errorf("%+v opens", r)
		}
	}
	for _, v := range []Vote{{Round: testRound, Answer: numAnswers}, {Round: testRound, Holder: longest + "x"}} {
		if opens(v.Seal(testKey)) {
			t.Errorf("%+v opens", v)
		}
	}
}

func TestDigestIgnoresOnlyTheOrder(t *testing.T) {
	if ab := Digest([]string{"a", "b"}); ab != Digest([]string{"b", "a"}) || ab == Digest([]string{"ab"}) {
		t.Error("it does not")
	}
}

// Whatever opens is sealed again to the same bytes. The input is tried with a valid tag, too, which a fuzzer cannot find.
func FuzzOpen(f *testing.F) {
	for _, b := range [][]byte{testRequest.Seal(testKey), testVote.Seal(testKey)} {
		f.Add(b[:len(b)-tagLen])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, b := range [][]byte{body, seal(slices.Clone(body), testKey)} {
			if r, key, err := OpenRequest(b, testKeys["w"]); err == nil && !bytes.Equal(r.Seal(key), b) {
				t.Errorf("%x opens as %+v", b, r)
			}
			if v, err := OpenVote(b, testKeys); err == nil && !bytes.Equal(v.Seal(testKey), b) {
				t.Errorf("%x opens as %+v", b, v)
			}
		}
	})
}
