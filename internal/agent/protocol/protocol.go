// Package protocol defines the questions and answers between agents and balancers. They are JSON, sent as membership's
// questions and answers. No other package may import both sides, and neither side needs to import the other.
//
// An agent that drains asks each balancer how many requests to its apps are still running ([InFlight]). A balancer asks
// an agent for log lines of its processes ([Log]).
//
// All sizes are bounded. The worst that a hostile member can cause is an error.
package protocol

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// MaxBytes bounds a question and an answer. It is the limit of membership.
const MaxBytes = 60 << 10

// MaxLogBytes is how much text an agent reads for one answer. As JSON it usually fits. If much of it needs escapes, Fit
// leaves some lines for the next answer.
const MaxLogBytes = 40 << 10

// maxLineBytes is the length to which a line is cut if it alone would not fit. In JSON, one byte may take six.
const maxLineBytes = 8 << 10

// Question has exactly one field set.
type Question struct {
	InFlight *InFlightQuestion `json:"in_flight,omitempty"`
	Log      *LogQuestion      `json:"log,omitempty"`
	Restart  *RestartQuestion  `json:"restart,omitempty"`
	Visit    *VisitQuestion    `json:"visit,omitempty"`
	Labels   *LabelsQuestion   `json:"labels,omitempty"`

	Admission *AdmissionQuestion `json:"admission,omitempty"`
}

// Kind names the field of a Question that is set.
type Kind string

// The kinds of Question.
const (
	KindInFlight Kind = "in_flight"
	KindLog      Kind = "log"
	KindRestart  Kind = "restart"
	KindVisit    Kind = "visit"
	KindLabels   Kind = "labels"

	KindAdmission Kind = "admission"
)

// Kind returns the kind of q, or "" unless exactly one field is set.
func (q Question) Kind() (kind Kind) {
	for k, set := range map[Kind]bool{
		KindInFlight: q.InFlight != nil, KindLog: q.Log != nil, KindRestart: q.Restart != nil, KindVisit: q.Visit != nil, KindLabels: q.Labels != nil,
		KindAdmission: q.Admission != nil,
	} {
		switch {
		case set && kind != "":
			return ""
		case set:
			kind = k
		}
	}
	return kind
}

// Demand returns the answer that makes the sender of q sign a challenge, or nil if that kind has no signature.
func (q Question) Demand(challenge []byte) any {
	switch q.Kind() {
	case KindLog:
		return Log{Challenge: challenge}
	case KindRestart:
		return Restart{Challenge: challenge}
	case KindVisit:
		return Visit{Challenge: challenge}
	case KindLabels:
		return Labels{Challenge: challenge}
	}
	return nil
}

// InFlightQuestion asks a balancer about requests to all apps of the asking agent.
type InFlightQuestion struct{}

// InFlight is the answer to an InFlightQuestion.
type InFlight struct {
	// Accepting says that a new request may still reach one of the apps, because not every proxy of the balancer has
	// confirmed that the apps drain.
	Accepting bool `json:"accepting"`
	Requests  int  `json:"requests"` // still running, upgraded connections included
}

// AdmissionQuestion asks a balancer which apps of the asking agent it keeps out of their pools.
type AdmissionQuestion struct{}

// Admission is the answer to an AdmissionQuestion.
type Admission struct {
	Refused map[string]string `json:"refused,omitempty"` // why, as a sentence, by the app's name on the balancers
}

// LogQuestion asks an agent for output lines of its processes.
type LogQuestion struct {
	Run     string `json:"run,omitempty"`     // the agent's run, from an earlier answer; if the agent has restarted since, After is ignored
	After   uint64 `json:"after,omitempty"`   // number of the newest line that the asker has
	Last    int    `json:"last,omitempty"`    // if Run is empty: how many of the newest lines
	Process string `json:"process,omitempty"` // only lines of this process

	Signature
}

// Log is the answer to a LogQuestion.
type Log struct {
	Run   string `json:"run"`
	Lines []Line `json:"lines"` // oldest first
	Next  uint64 `json:"next"`  // After for the next question
	Lost  uint64 `json:"lost,omitempty"`
	More  bool   `json:"more,omitempty"` // more lines are there already

	// If Challenge is set, all other fields are empty: the asker must sign it first; see [Sign].
	Challenge []byte `json:"challenge,omitempty"`
}

// Line is one line of a log.
type Line struct {
	Seq     uint64    `json:"seq"`
	Time    time.Time `json:"time"`
	Process string    `json:"process"`
	Stream  string    `json:"stream"` // out or err
	Text    string    `json:"text"`
	Cut     bool      `json:"cut,omitempty"` // the next line of this process continues it
}

// Encode encodes a question or an answer. It fails if the result is too long to send.
func Encode(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	if err == nil && len(b) > MaxBytes {
		err = fmt.Errorf("agent protocol: %d bytes exceed the limit of %d", len(b), MaxBytes)
	}
	return b, err
}

// ParseQuestion reads a question.
func ParseQuestion(b []byte) (Question, error) {
	var q Question
	if err := decode(b, &q); err != nil {
		return q, err
	}
	if q.Kind() == "" {
		return q, errors.New("agent protocol: unknown kind of request; do the two sides run different versions?")
	}
	return q, nil
}

// ParseAnswer decodes an answer into the given value.
func ParseAnswer(b []byte, into any) error { return decode(b, into) }

func decode(b []byte, into any) error {
	if len(b) > MaxBytes {
		return fmt.Errorf("agent protocol: %d bytes exceed the limit of %d", len(b), MaxBytes)
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("agent protocol: malformed message: %w", err)
	}
	return nil
}

// Fit encodes the answer. If it is too long, Fit leaves out the newest lines, which belong to the next answer, and cuts
// a line that is too long by itself.
func (l Log) Fit() ([]byte, error) {
	for {
		b, err := json.Marshal(l)
		if err != nil || len(b) <= MaxBytes || len(l.Lines) == 0 {
			return b, err
		}
		if half := len(l.Lines) / 2; half > 0 {
			l.Lines = l.Lines[:half]
			l.Next, l.More = l.Lines[half-1].Seq, true
			continue
		}
		line := l.Lines[0]
		line.Text, line.Cut = strings.ToValidUTF8(line.Text[:min(len(line.Text), maxLineBytes)], ""), true
		l.Lines = []Line{line}
	}
}

// RestartQuestion asks an agent to stop one of its apps in good order, as a deployment does, and to start it again. A
// question with the same ID asks for the progress.
type RestartQuestion struct {
	ID  []byte         `json:"id"`  // 16 bytes, random
	App netip.AddrPort `json:"app"` // the address that the agent announced

	Signature
}

// Restart is the answer to a RestartQuestion.
type Restart struct {
	Challenge []byte `json:"challenge,omitempty"` // if set, all other fields are empty: sign this first
	Pending   bool   `json:"pending,omitempty"`   // the restart has not ended: ask again

	Process string        `json:"process,omitempty"`
	Took    time.Duration `json:"took,omitempty"`   // from SIGTERM to the end of the process
	Killed  bool          `json:"killed,omitempty"` // the process had not ended after its stop_timeout
}

// VisitQuestion asks an agent to request a page of the site every 10 ms, as a user would, and to report the results.
// The agent continues for [VisitTime] after each question with the same ID.
type VisitQuestion struct {
	ID    []byte         `json:"id"`  // 16 bytes, random
	URL   string         `json:"url"` // of the page
	At    netip.AddrPort `json:"at"`  // the address to connect to; the URL's name is not looked up
	After int            `json:"after,omitempty"`

	Signature
}

// VisitTime is how long an agent continues without another question. It is longer than any fault of a rehearsal.
const VisitTime = 20 * time.Second

// MaxVisits bounds the requests reported in one answer.
const MaxVisits = 500

// Visit is the answer to a VisitQuestion.
type Visit struct {
	Challenge []byte `json:"challenge,omitempty"` // if set, all other fields are empty: sign this first

	Requests []VisitRequest `json:"requests"`
	Next     int            `json:"next"`    // After for the next question
	Now      time.Duration  `json:"now"`     // by this visit's clock
	Settled  time.Duration  `json:"settled"` // all requests due before this time have ended
}

// VisitRequest is the result of one request.
type VisitRequest struct {
	Due  time.Duration `json:"d"`
	End  time.Duration `json:"e"`
	Code int           `json:"c,omitempty"`
	Fail string        `json:"f,omitempty"` // a fixed word for the failure; "": the request was answered
}
