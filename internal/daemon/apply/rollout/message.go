package rollout

import (
	"encoding/json"
	"net/netip"
	"slices"
	"time"
)

// Balancers of different versions exchange these messages as JSON. Fields may be added, but never renamed or removed.

// Op is what a request asks for.
type Op string

// The requests, with the fields of [Request] that each one uses.
const (
	OpInfo     Op = "info"      // Health; ID says that the coordinator of this trial is still there
	OpFetch    Op = "fetch"     // Sum; with Keys, the files get the present keys, and the response has their Sum
	OpCheck    Op = "check"     // Bundle; with Sum, only the difference to those files
	OpBegin    Op = "begin"     // Bundle, Line, Force; ID and Sum are the head and the files in effect that were seen
	OpActivate Op = "activate"  // ID
	OpHold     Op = "hold"      // ID, For
	OpCommit   Op = "commit"    // ID
	OpAbort    Op = "abort"     // ID, Why
	OpRefused  Op = "refused"   // User, Why: a command has refused some files, which is only recorded
	OpSetAside Op = "set-aside" // Bundle, Why, Tried: see [Disk.SetAside]
	OpHurry    Op = "hurry"     // a restart that is under way cuts its connections
)

// Request is a question or an order to a balancer.
type Request struct {
	Op     Op              `json:"op"`
	ID     string          `json:"id,omitempty"`
	Sum    string          `json:"sum,omitempty"`
	Bundle json.RawMessage `json:"bundle,omitempty"`
	Line   Line            `json:"line,omitzero"`
	For    time.Duration   `json:"for,omitempty"`
	Why    string          `json:"why,omitempty"`
	User   string          `json:"user,omitempty"`
	Force  bool            `json:"force,omitempty"`
	Health bool            `json:"health,omitempty"`
	Disk   bool            `json:"disk,omitempty"` // not used
	Keys   bool            `json:"keys,omitempty"`
	Tried  bool            `json:"tried,omitempty"`
}

// Response is the answer to any request. It always says how the balancer stands after it.
type Response struct {
	Ledger
	Node     string          `json:"node"`
	InEffect string          `json:"in_effect"`         // the sum of the files
	OnDisk   string          `json:"on_disk,omitempty"` // the same
	Restart  Turn            `json:"restart,omitempty"`
	Wait     Wait            `json:"wait,omitzero"` // comes with Health
	Health   Health          `json:"health,omitzero"`
	Report   Report          `json:"report,omitzero"`
	Bundle   json.RawMessage `json:"bundle,omitempty"`
	Error    string          `json:"error,omitempty"`

	Sum       string `json:"sum,omitempty"`        // of Bundle
	OtherKeys bool   `json:"other_keys,omitempty"` // the files in effect differ from the newest version only by their keys
}

// HasNewest says whether the newest version of the balancer's line is in effect, with whatever keys.
func (a Response) HasNewest() bool { return a.InEffect == a.Line.Head().Sum || a.OtherKeys }

// Turn says how far a balancer is on its way to a restart.
type Turn string

// Balancers restart one at a time.
const (
	Queued     Turn = "waits"
	Restarting Turn = "goes"
)

// Wait is what holds up a restart.
type Wait struct {
	For   string        `json:"for,omitempty"`    // as a noun phrase
	CutIn time.Duration `json:"cut_in,omitempty"` // if that is connections: how long they may still last
}

// Health is how a balancer serves.
type Health struct {
	Ready       bool     `json:"ready,omitempty"`  // its frontends listen, and all else here is about the files in effect
	Active      bool     `json:"active,omitempty"` // it holds a VIP
	Spare       bool     `json:"spare,omitempty"`  // another balancer can take each VIP that it holds
	Draining    bool     `json:"draining,omitempty"`
	Needed      bool     `json:"needed,omitempty"` // without its vote there is no majority
	Lossless    bool     `json:"lossless,omitempty"`
	Maintenance bool     `json:"maintenance,omitempty"`
	Faults      []string `json:"faults,omitempty"`   // such as pools without a backend; the same fault always has the same text
	Serving     []string `json:"serving,omitempty"`  // frontends
	Unserved    []string `json:"unserved,omitempty"` // frontends whose own pool has no backend

	Closed     []string `json:"closed,omitempty"`     // pools in maintenance
	Weightless []string `json:"weightless,omitempty"` // pools that take no new clients, since their backends have the weight 0

	VIPs  []netip.Addr  `json:"vips,omitempty"`  // of its configuration
	Open  []string      `json:"open,omitempty"`  // its connections, such as "2 connections at :5432"
	Drain time.Duration `json:"drain,omitempty"` // how long a restart waits for them
	Unfit string        `json:"unfit,omitempty"` // why it could not take over, as a clause that begins with its name

	GossipKeys []string `json:"gossip_keys,omitempty"` // the fingerprints of those that it uses
	Previous   string   `json:"previous,omitempty"`    // the sum of the files that it served with before; empty after a start

	Failing []FailedCheck `json:"failing,omitempty"` // the first ones
}

// EmptyPool returns the fault of a pool without a backend.
func EmptyPool(name string) string { return "the pool " + name + " has no backend that is up" }

// FailingTrack returns the fault of a track that fails.
func FailingTrack(name string) string { return "the track " + name + " fails" }

// withEmptyPools returns h as if it had had these pools already, without backends.
func (h Health) withEmptyPools(pools []string) Health {
	h.Faults = slices.Clone(h.Faults)
	for _, name := range pools {
		h.Faults = append(h.Faults, EmptyPool(name))
	}
	return h
}

// faultsSince returns what is worse than before.
func (h Health) faultsSince(before Health) []string {
	faults := slices.DeleteFunc(slices.Clone(h.Faults), func(f string) bool { return slices.Contains(before.Faults, f) })
	if len(faults) > 0 {
		return faults
	}
	for _, frontend := range h.Unserved {
		if slices.Contains(before.Serving, frontend) {
			faults = append(faults, "the frontend "+frontend+" now has a pool without a backend that is up")
		}
	}
	return faults
}

// Report is what a version would change on one balancer.
type Report struct {
	Changes  []string      `json:"changes,omitempty"`  // one line each
	Headings []string      `json:"headings,omitempty"` // the same without values: "~ pool.web.retries"
	Restart  bool          `json:"restart,omitempty"`
	Drain    time.Duration `json:"drain,omitempty"`  // how long a restart may wait for connections
	Settle   time.Duration `json:"settle,omitempty"` // how long changed health checks need to find a backend down
	Cuts     bool          `json:"cuts,omitempty"`   // a change breaks open connections
	Keys     KeyStep       `json:"keys,omitempty"`
	NewPools []string      `json:"new_pools,omitempty"` // they wait for their apps, so they may be empty

	Reroutes     []Reroute `json:"reroutes,omitempty"`
	AddedPools   []string  `json:"added_pools,omitempty"`
	ChangedPools []string  `json:"changed_pools,omitempty"` // the version may bring their backends up
	IdlePools    []string  `json:"idle_pools,omitempty"`    // they go out of use
	Awaited      []string  `json:"awaited,omitempty"`       // the faults that may take Settle to show

	Taken map[netip.Addr]string `json:"taken,omitempty"` // the MACs of hosts that answer for its new VIPs
	Edits []Edit                `json:"edits,omitempty"`

	Refusals []string `json:"refusals,omitempty"`  // why clients would refuse its certificates
	CutLists []string `json:"cut_lists,omitempty"` // which files of networks look like failed downloads

	// ByHand comes with an error. It says that the version may be sound, but must be loaded by hand.
	ByHand bool `json:"by_hand,omitempty"`
}

// Edit is a file that somebody has saved and not applied, and that a version changes as well.
type Edit struct {
	Path   string `json:"path"`
	KeptAs string `json:"kept_as,omitempty"` // empty: it stays where it is, and is set aside

	// These are not used.
	Main    bool   `json:"main,omitempty"`
	Text    string `json:"text,omitempty"`
	Renewed bool   `json:"renewed,omitempty"`
}
