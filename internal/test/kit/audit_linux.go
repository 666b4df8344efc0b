package kit

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// An Audit compares what the status says with what a test's clients get. When they have failed for ten seconds, it must
// say so. While they are served, it must not say otherwise. The zero value is ready, and it is safe for concurrent use.
type Audit struct {
	mu       sync.Mutex
	requests []ended
	readings []reading
	blind    [][2]time.Time
}

type ended struct {
	at     time.Time
	served bool
}

// reading has the troubles of the status at one time.
type reading struct {
	at   time.Time
	text string
}

const (
	auditStep  = 2 * time.Second
	auditSteps = 5
	// memoryTime is how long the status may speak of a failure: its window, a client's half-close, and the age of a report.
	memoryTime = 16 * time.Second
)

// What a reader takes to mean that clients fail now, and what explains that some do.
var (
	claimsFailure   = regexp.MustCompile(`did not serve|: its requests fail|requests for it fail|clients get no answer`)
	explainsFailure = regexp.MustCompile(`cannot serve|clients reach|drops packets|No balancer holds`)
)

// Request notes a request that has just ended.
func (a *Audit) Request(served bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests = append(a.requests, ended{time.Now(), served})
}

// Excuse says that the status cannot know of a fault that begins now, for so long. It must be called before Verdict.
func (a *Audit) Excuse(d time.Duration) {
	a.blind = append(a.blind, [2]time.Time{time.Now(), time.Now().Add(d)})
}

// A Dialer connects from the clients' host.
type Dialer func(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error)

// Read reads the status page at the first address that answers. Call it while the site is well, and before Watch, which
// cannot tell a page that is unreadable from one that a fault has taken away.
func (a *Audit) Read(ctx context.Context, dial Dialer, addrs ...netip.Addr) (err error) {
	for _, addr := range addrs {
		var text string
		if text, err = readTroubles(ctx, dial, addr); err == nil {
			a.readings = append(a.readings, reading{time.Now(), text})
			return nil
		}
	}
	return fmt.Errorf("the audit cannot read the status page: %w", err)
}

// Watch reads the page again and again, until ctx ends. It leaves a quiet site alone.
func (a *Audit) Watch(ctx context.Context, dial Dialer, addrs ...netip.Addr) {
	for sleep(ctx, auditStep) == nil {
		if served, failed := a.count(time.Now().Add(-auditStep), time.Now()); served+failed > 0 {
			_ = a.Read(ctx, dial, addrs...)
		}
	}
}

func readTroubles(ctx context.Context, dial Dialer, addr netip.Addr) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, auditStep)
	defer cancel()
	to := netip.AddrPortFrom(addr, 1936)
	transport := http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return dial(ctx, "tcp", to) }}
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+to.String()+"/events", nil)
	if err != nil {
		return "", err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	for lines := bufio.NewReader(resp.Body); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return "", err
		}
		if data, ok := strings.CutPrefix(line, "data: {"); ok {
			var page struct{ Trouble []struct{ What string } }
			err := json.Unmarshal([]byte("{"+data), &page)
			return fmt.Sprint(page.Trouble), err
		}
	}
}

func (a *Audit) count(from, to time.Time) (served, failed int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.requests {
		switch {
		case r.at.Before(from) || !r.at.Before(to):
		case r.served:
			served++
		default:
			failed++
		}
	}
	return served, failed
}

// Verdict may be called once Watch has returned.
func (a *Audit) Verdict() (v Verdict) {
	for i, r := range a.readings {
		claimed := claimsFailure.MatchString(r.text)
		// One reading may rightly fall into a stall that is too short for the clients to show.
		lasts := claimed && i > 0 && claimsFailure.MatchString(a.readings[i-1].text)
		wrong := func(clients string) {
			v.Wrong = append(v.Wrong, fmt.Sprintf("at %s the clients %s, and the status said %s", r.at.Format(time.TimeOnly), clients, r.text))
		}
		switch {
		case slices.ContainsFunc(a.blind, func(span [2]time.Time) bool { return r.at.After(span[0]) && r.at.Before(span[1]) }):
		case a.failing(r.at):
			v.Failing++
			if !claimed && !explainsFailure.MatchString(r.text) {
				wrong("had failed for ten seconds")
			}
		case a.serving(r.at):
			v.Serving++
			if lasts {
				wrong("were served")
			}
		}
	}
	return v
}

// failing reports whether a fifth of the requests has failed in each step before a moment.
func (a *Audit) failing(at time.Time) bool {
	for range auditSteps {
		if served, failed := a.count(at.Add(-auditStep), at); failed < 2 || 4*failed < served {
			return false
		}
		at = at.Add(-auditStep)
	}
	return true
}

// serving reports whether requests were served in each second around a moment, and none has failed of late.
func (a *Audit) serving(at time.Time) bool {
	for from := at.Add(-2 * auditStep); from.Before(at.Add(time.Second)); from = from.Add(time.Second) {
		if served, _ := a.count(from, from.Add(time.Second)); served == 0 {
			return false
		}
	}
	_, failed := a.count(at.Add(-memoryTime), at.Add(auditStep))
	return failed == 0
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
