package reach

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/tandem-lb/tandem/internal/admin/status"
)

// message goes from one keeper to another, as JSON. Beside ID one field is set. Unknown fields are ignored.
type message struct {
	ID uint64 `json:"id,omitzero"` // of a request, and of its response

	Prepare []status.Port `json:"prepare,omitempty"` // these three are the methods of Host
	Send    []Probe       `json:"send,omitempty"`
	Collect []Probe       `json:"collect,omitempty"`
	Retest  bool          `json:"retest,omitzero"` // asks the active for a round; with an ID at once, and for a response after it

	Response *response `json:"response,omitempty"`
	Report   *Report   `json:"report,omitempty"`
}

type response struct {
	Endpoints []Endpoint `json:"endpoints,omitempty"`
	Outcomes  []Outcome  `json:"outcomes,omitempty"`
	Error     string     `json:"error,omitempty"`
}

// MaxMessage is the greatest length of a message, in bytes.
const MaxMessage = 16 << 10

const macLen = 6

func (m message) encode() []byte {
	b, _ := json.Marshal(m) // all its types have JSON
	return b
}

// encodeReport returns the message with a report for one peer. If that is too long, it leaves the other spares out.
func encodeReport(r Report, to string) []byte {
	if b := (message{Report: &r}).encode(); len(b) <= MaxMessage {
		return b
	}
	r.Nodes = []status.Reach{r.Of(r.Active), r.Of(to)}
	return message{Report: &r}.encode()
}

func decode(b []byte) (m message, err error) {
	if err := json.Unmarshal(b, &m); err != nil {
		return message{}, err
	}
	if max(len(m.Prepare), len(m.Send), len(m.Collect)) > maxBatch {
		return message{}, fmt.Errorf("more than %d ports or probes", maxBatch)
	}
	if slices.ContainsFunc(slices.Concat(m.Send, m.Collect), Probe.malformed) {
		return message{}, errors.New("a malformed probe")
	}
	return m, nil
}

func (p Probe) malformed() bool {
	bits := p.Port.Addr.Addr().BitLen()
	oneFamily := bits != 0 && p.From.Addr().BitLen() == bits && p.To.Addr().BitLen() == bits
	return !oneFamily || len(p.MAC) != macLen || !slices.Contains(origins, p.Origin)
}

// serve carries out a request at this host.
func serve(ctx context.Context, h Host, m message) *response {
	var r response
	var err error
	switch {
	case m.Prepare != nil:
		r.Endpoints, err = h.Prepare(ctx, m.Prepare)
	case m.Send != nil:
		err = h.Send(ctx, m.Send)
	case m.Collect != nil:
		r.Outcomes, err = h.Collect(ctx, m.Collect)
	default:
		err = errors.New("this version does not know the request")
	}
	if err != nil {
		r.Error = err.Error()
	}
	return &r
}

// remote is the Host of a peer: a function that sends it a request, and returns the response.
type remote func(context.Context, message) (response, error)

func (h remote) call(ctx context.Context, m message) (response, error) {
	switch r, err := h(ctx, m); {
	case err != nil:
		return response{}, err
	case r.Error != "":
		return response{}, errors.New(r.Error)
	case len(r.Endpoints) != len(m.Prepare) || len(r.Outcomes) != len(m.Collect):
		return response{}, errors.New("the response does not fit the request")
	default:
		return r, nil
	}
}

func (h remote) Prepare(ctx context.Context, ports []status.Port) ([]Endpoint, error) {
	r, err := h.call(ctx, message{Prepare: ports})
	return r.Endpoints, err
}

func (h remote) Send(ctx context.Context, probes []Probe) error {
	_, err := h.call(ctx, message{Send: probes})
	return err
}

func (h remote) Collect(ctx context.Context, probes []Probe) ([]Outcome, error) {
	r, err := h.call(ctx, message{Collect: probes})
	return r.Outcomes, err
}
