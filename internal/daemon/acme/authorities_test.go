package acme

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"
	"github.com/tandem-lb/tandem/internal/daemon/ipc"
)

const ordered = "www.example.com"

// ownStore is the storage of an orderer that runs alone. Its site shows the proofs.
type ownStore struct {
	CertStore
	site *site
}

func (s *ownStore) entry(name string) Entry          { return s.Names[name] }
func (s *ownStore) account(authority string) Account { return s.Accounts[authority] }

func (s *ownStore) change(_ context.Context, f func(*CertStore)) error {
	f(&s.CertStore)
	for _, p := range s.Names[ordered].Plan.Proofs {
		s.site.proofs.Store(p.Token, p.Text)
	}
	return nil
}

// likeZeroSSL returns an orderer that can prove a name by HTTP and by TLS. Its authority offers no proof by TLS, and asks
// for a day's pause in each response. edit may change the authorizations that it sends.
func likeZeroSSL(t *testing.T, edit func(*acme.Authorization)) (*orderer, *ownStore) {
	a := newAuthority(t)
	a.broken.Store(new(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		a.ServeHTTP(answer, r)
		body := answer.Body.Bytes()
		var auth acme.Authorization
		if json.Unmarshal(body, &auth) == nil && len(auth.Challenges) > 0 {
			auth.Challenges = slices.DeleteFunc(auth.Challenges, func(c acme.Challenge) bool { return c.Type == acme.ChallengeTypeTLSALPN01 })
			edit(&auth)
			body, _ = json.Marshal(auth)
		}
		maps.Copy(w.Header(), answer.Header())
		w.Header().Set("Retry-After", "86400")
		w.WriteHeader(answer.Code)
		w.Write(body)
	})))
	s := &ownStore{CertStore{Names: map[string]Entry{}, Accounts: map[string]Account{}}, a.site}
	o, err := newOrderer(&ipc.Certify{Node: "lb1", Authority: a.url, CAs: a.cas, HTTP: true, TLS: true}, s, func(int) time.Duration { return time.Minute })
	if err != nil {
		t.Fatal(err)
	}
	o.client.PollInterval = 10 * time.Millisecond
	o.retryAfter.longestPoll = time.Second
	return o, s
}

func TestAnOrderDoesNotSleepForTheDayThatAPollAsksFor(t *testing.T) {
	t.Parallel()
	var polls atomic.Int32
	o, s := likeZeroSSL(t, func(auth *acme.Authorization) {
		if polls.Add(1) <= 2 {
			auth.Status = acme.StatusPending
		}
	})
	s.Names[ordered] = Entry{Plan: Plan{Authority: o.cfg.Authority, Failures: 1}} // it would be the turn of TLS
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := o.order(ctx, ordered); err != nil || s.Names[ordered].Certificate == nil {
		t.Errorf("no certificate: %v", err)
	}
}

func TestAProofThatStaysUndecidedSaysWhatTheAuthorityObjectsTo(t *testing.T) {
	t.Parallel()
	o, s := likeZeroSSL(t, func(auth *acme.Authorization) {
		auth.Status = acme.StatusPending
		for i, c := range auth.Challenges {
			if c.Type == acme.ChallengeTypeHTTP01 {
				auth.Challenges[i].Status, auth.Challenges[i].Error = acme.StatusProcessing, &acme.Problem{Type: acme.ProblemTypeConnection, Detail: "port 80 is closed"}
			}
		}
	})
	o.client.PollTimeout = time.Millisecond
	for range 2 {
		err := o.order(t.Context(), ordered)
		if p := s.Names[ordered].Plan; !strings.Contains(p.Error, "port 80 is closed") || time.Until(p.Retry) > time.Minute {
			t.Errorf("%v: the status says %q, and the next attempt is at %v", err, p.Error, p.Retry)
		}
	}
}

func TestTheKindOfProofIsOneThatTheAuthorityOffers(t *testing.T) {
	const web, tls, dns = acme.ChallengeTypeHTTP01, acme.ChallengeTypeTLSALPN01, acme.ChallengeTypeDNS01
	both := ipc.Certify{HTTP: true, TLS: true}
	for _, tc := range []struct {
		cfg         ipc.Certify
		failures    int
		offered     []string
		begun, want string
	}{
		{both, 0, []string{tls, dns, web}, "", web},
		{both, 1, []string{web, dns, tls}, "", tls},
		{both, 1, []string{web, dns, tls}, web, web},
		{both, 1, []string{web, dns}, "", web},
		{both, 0, []string{tls}, "", tls},
		{ipc.Certify{HTTP: true}, 1, []string{tls, web}, tls, web},
		{ipc.Certify{HTTP: true, DNS: []string{"program"}}, 1, []string{web, dns}, "", dns},
		{ipc.Certify{TLS: true}, 0, []string{web, dns}, "", "offers only http-01 and dns-01"},
	} {
		var all []acme.Challenge
		for _, kind := range tc.offered {
			all = append(all, acme.Challenge{Type: kind, Status: map[bool]string{false: acme.StatusPending, true: acme.StatusProcessing}[kind == tc.begun]})
		}
		c, err := chooseChallenge(all, (&orderer{cfg: &tc.cfg}).challengeTypes(tc.failures))
		if c.Type != tc.want && (err == nil || !strings.Contains(err.Error(), tc.want+",")) {
			t.Errorf("%d failures, %v offered, %q begun: %q, %v; want %s", tc.failures, tc.offered, tc.begun, c.Type, err, tc.want)
		}
	}
}
