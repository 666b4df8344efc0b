package membership

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// State of a member, as this node sees it.
type State uint8

// The states of a member. The zero State is not valid.
const (
	StateAlive   State = iota + 1 // answers, or was last heard of as alive
	StateSuspect                  // did not answer this node's last probe; still counts as part of the cluster
	StateFailed                   // found dead: it did not answer probes, and did not refute the suspicion
	StateLeft                     // left gracefully, by Leave
)

// String returns the name of the state: alive, suspect, failed or left.
func (s State) String() string {
	switch s {
	case StateAlive:
		return "alive"
	case StateSuspect:
		return "suspect"
	case StateFailed:
		return "failed"
	case StateLeft:
		return "left"
	}
	return "unknown"
}

// Present reports whether a member in this state counts as part of the cluster: alive or suspect.
func (s State) Present() bool { return s == StateAlive || s == StateSuspect }

// Member is one member of the cluster as this node sees it. It is a value; its Meta.Tags must not be changed.
type Member struct {
	Name  string
	Addr  netip.Addr // the member's gossip address
	Port  uint16     // the member's gossip port, TCP and UDP
	Meta  Meta       // what the member says about itself; if it has failed or left, what it said last
	State State
	Since time.Time // when the member entered this State, by this node's clock
	Self  bool      // the member is this node

	// Started is when the member's process last started, by the member's own clock. A changed value means that the
	// member has restarted.
	Started time.Time

	// Namesake is the gossip address of a second live member with the same name, or zero if there is no such member.
	// Only [Cluster.Members] sets it.
	Namesake netip.AddrPort
}

// AppID returns a cluster-wide unique ID for the app at index i of Meta.Apps. The ID is the member's name, followed by
// a colon and the app's port if the member has several apps.
func (m Member) AppID(i int) string {
	if len(m.Meta.Apps) == 1 {
		return m.Name
	}
	app := &m.Meta.Apps[i]
	return m.Name + ":" + strconv.Itoa(int(cmp.Or(app.Addr, app.Failing).Port()))
}

// AppMember returns the name of the member that has the app called id.
func AppMember(id string) string {
	name, _, _ := strings.Cut(id, ":")
	return name
}

// EventKind says what happened to a member.
type EventKind uint8

// The kinds of event. The zero EventKind is not valid.
const (
	EventJoin     EventKind = iota + 1 // the member has appeared
	EventUpdate                        // the member's Meta or address has changed, possibly through a restart
	EventLeave                         // the member has left gracefully
	EventFail                          // the member was found dead
	EventConflict                      // a second live member, at Other, has the same name; one of them must be renamed
)

// String returns the word for the kind: join, update, leave, failed, conflict.
func (k EventKind) String() string {
	switch k {
	case EventJoin:
		return "join"
	case EventUpdate:
		return "update"
	case EventLeave:
		return "leave"
	case EventFail:
		return "failed"
	case EventConflict:
		return "conflict"
	}
	return "unknown"
}

// Event is one thing that happened to one member.
type Event struct {
	Kind   EventKind
	Member Member         // as it is after the event
	Other  netip.AddrPort // for EventConflict, the gossip address of the second member with this name
	At     time.Time
}

// Message is what another member sent with [Cluster.Send].
type Message struct {
	From    string // the Name that the sender claims
	Payload []byte // at most MaxPayload bytes
}

// MaxMeta is the largest encoded Meta in bytes. memberlist would panic on a larger one, so SetMeta and Open return an
// error instead.
const MaxMeta = 512

// MaxApps is how many apps one member announces at most.
const MaxApps = 16

// MaxVIPs is how many VIPs one member announces at most.
const MaxVIPs = 4

// Bounds and default of App.Weight, the same as lbcore's.
const (
	MinWeight     = 1
	MaxWeight     = 256
	DefaultWeight = 100
)

// Role says what a member is.
type Role uint8

// The roles. The zero Role is invalid.
const (
	RoleBalancer Role = iota + 1 // tandem lb
	RoleAgent                    // tandem agent
)

// String returns balancer or agent.
func (r Role) String() string {
	switch r {
	case RoleBalancer:
		return "balancer"
	case RoleAgent:
		return "agent"
	}
	return "unknown"
}

// Meta is what a member says about itself. It has at most MaxMeta bytes when it is encoded. Texts are UTF-8 without
// control characters.
type Meta struct {
	Role       Role
	Apps       []App             // agents: at most MaxApps; the apps and their order change only with a restart
	Version    string            // the version of the member's program
	AdvertAddr netip.AddrPort    // balancers: the address at which the balancer receives the election's adverts
	Config     string            // balancers: a hash of the configuration in effect
	Tags       map[string]string // free-form; this package does not interpret them

	// Labels is set by agents. It is a hash of a container's labels, or empty if there are no labels. Balancers can ask
	// the agent for the labels themselves.
	Labels string
	// Unattended is set by an agent that exits on purpose, without calling Leave, while its apps keep running. Nobody
	// will announce it when those apps stop.
	Unattended bool
	// VIPs is set by balancers. It holds at most MaxVIPs addresses at which the active balancer gossips. Agents that find
	// no balancer try these addresses.
	VIPs []netip.AddrPort
}

// App is one app that an agent announces.
type App struct {
	Pool   string         // the pool that the app serves
	Addr   netip.AddrPort // where the app listens; zero while the app must get no traffic, as when its check fails
	Weight int            // MinWeight to MaxWeight; 0 means DefaultWeight
	Drain  bool           // the app wants no new requests, and finishes those under way

	// WeightStated is true if Weight was set explicitly. Otherwise a Weight of DefaultWeight means the pool's default
	// weight.
	WeightStated bool `json:",omitempty"`
	// Reason says why Addr is zero, if the agent knows. It is shortened or left out if Meta has no room for it.
	Reason string `json:",omitempty"`
	// Failing is set if an app that was healthy before fails its check, although it still runs. Addr is then zero, and
	// Failing holds the app's address. It is left out if Meta has no room for it.
	Failing netip.AddrPort `json:",omitzero"`
}

// Equal reports whether m and o have the same content.
func (m Meta) Equal(o Meta) bool {
	return m.Role == o.Role && slices.Equal(m.Apps, o.Apps) && m.Version == o.Version && m.AdvertAddr == o.AdvertAddr &&
		m.Config == o.Config && m.Labels == o.Labels && m.Unattended == o.Unattended && maps.Equal(m.Tags, o.Tags) && slices.Equal(m.VIPs, o.VIPs)
}

// Validate returns the error that SetMeta would return, such as ErrMetaTooLarge.
func (m Meta) Validate() error {
	_, err := announcement{meta: m.withDefaults(), seq: math.MaxUint64}.encode()
	return err
}

// withDefaults returns a copy with its own Apps, VIPs and Tags, and with the default weight where none is set.
func (m Meta) withDefaults() Meta {
	m.Apps, m.VIPs = slices.Clone(m.Apps), slices.Clone(m.VIPs)
	for i := range m.Apps {
		m.Apps[i].Weight = cmp.Or(m.Apps[i].Weight, DefaultWeight)
	}
	m.Tags = maps.Clone(m.Tags)
	return m
}

// check returns all errors in m.
func (m Meta) check() error {
	var errs []error
	if m.Role != RoleBalancer && m.Role != RoleAgent {
		errs = append(errs, errors.New("role is neither balancer nor agent"))
	}
	if len(m.Apps) > MaxApps {
		errs = append(errs, fmt.Errorf("%d apps; at most %d are allowed", len(m.Apps), MaxApps))
	}
	if len(m.VIPs) > MaxVIPs {
		errs = append(errs, fmt.Errorf("%d VIPs; at most %d are allowed", len(m.VIPs), MaxVIPs))
	}
	texts, addrs := []string{m.Version, m.Config, m.Labels}, []netip.AddrPort{m.AdvertAddr}
	for _, a := range m.Apps {
		if a.Weight < MinWeight || a.Weight > MaxWeight {
			errs = append(errs, fmt.Errorf("weight %d is not within %d to %d", a.Weight, MinWeight, MaxWeight))
		}
		texts, addrs = append(texts, a.Pool, a.Reason), append(addrs, a.Addr, a.Failing)
	}
	for _, text := range texts {
		if !cleanText(text) {
			errs = append(errs, fmt.Errorf("%q is not UTF-8 without control characters", text))
		}
	}
	for k, v := range m.Tags {
		if k == "" || !cleanText(k) || !cleanText(v) {
			errs = append(errs, fmt.Errorf("tag %q = %q: key is empty, or key or value is not UTF-8 without control characters", k, v))
		}
	}
	for _, addr := range append(addrs, m.VIPs...) {
		if addr != (netip.AddrPort{}) && !reachable(addr) {
			errs = append(errs, fmt.Errorf("%v is not an address and port that others can reach", addr))
		}
	}
	return errors.Join(errs...)
}

// reachable reports whether a member could listen at addr: a unicast address without a zone, and a port.
func reachable(addr netip.AddrPort) bool {
	ip := addr.Addr()
	return addr.IsValid() && addr.Port() != 0 && !ip.IsUnspecified() && !ip.IsMulticast() && ip.Zone() == ""
}
