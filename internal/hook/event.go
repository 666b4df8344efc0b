package hook

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// All events. Those about members have Serf's names.
const (
	MemberJoin   = "member-join"   // a new member is there
	MemberLeave  = "member-leave"  // a member left gracefully
	MemberFailed = "member-failed" // a member was found dead
	MemberUpdate = "member-update" // a member has changed its announcement
	User         = "user"          // somebody sent an event to the cluster: tandem event

	BackendUp   = "backend-up"   // as seen by this node's proxy
	BackendDown = "backend-down" // likewise

	PoolBelowMinimum = "pool-below-minimum" // the active node sees fewer backends up than min_backends
	PoolMinimumMet   = "pool-minimum-met"   // and no longer

	Active   = "active" // a VIP group of this node changed to this state
	Backup   = "backup"
	Draining = "draining"
	Fault    = "fault"

	Stop = "stop" // this balancer ends in order, and a VIP group has left the election

	Conflict = "conflict" // two nodes claim one VIP, or one name

	Trouble = "trouble" // a trouble has begun or ended; only one balancer raises it
)

// Names lists all events.
var Names = []string{
	MemberJoin, MemberLeave, MemberFailed, MemberUpdate, User, BackendUp, BackendDown,
	PoolBelowMinimum, PoolMinimumMet, Active, Backup, Draining, Fault, Conflict, Stop, Trouble,
}

// SerfNames lists the events that Serf also has.
var SerfNames = []string{MemberJoin, MemberLeave, MemberFailed, MemberUpdate, User}

// Event is one event. Fields that do not apply to it are empty.
type Event struct {
	Name   string    `json:"event"`
	Seq    uint64    `json:"seq,omitempty"` // number of the event in one control process
	Time   time.Time `json:"time"`
	Node   string    `json:"node"`   // the balancer that saw it
	Active bool      `json:"active"` // that balancer was the active one

	Members []Member `json:"members,omitempty"` // for member-… and for a conflict of names; at most MaxMembers

	Pool    string         `json:"pool,omitempty"`
	Backend string         `json:"backend,omitempty"`
	Addr    netip.AddrPort `json:"address,omitzero"` // of the backend
	*Shortage

	BackendName string `json:"backend_name,omitempty"` // from the configuration

	Group  string       `json:"group,omitempty"`
	VIPs   []netip.Addr `json:"vips,omitempty"`
	From   string       `json:"from,omitempty"`   // the previous state
	Reason string       `json:"reason,omitempty"` // a fixed word, or the check's message
	Peer   string       `json:"peer,omitempty"`
	Epoch  uint64       `json:"epoch,omitempty"`
	Detail string       `json:"detail,omitempty"` // for people

	UserEvent string `json:"name,omitempty"`
	Payload   []byte `json:"payload,omitempty"` // base64
	Sender    string `json:"sender,omitempty"`  // the member that received it first

	Trouble *TroubleChange `json:"trouble,omitempty"`
}

// Matches reports whether the event is for a hook or watcher that has asked for these names, or for all by naming none.
// [Trouble] must be named, since a program that takes all events may not know it. It also comes from a backup, since no
// balancer may be active.
func (e Event) Matches(names []string, activeOnly bool) bool {
	if e.Name == Trouble {
		return slices.Contains(names, Trouble)
	}
	return (len(names) == 0 || slices.Contains(names, e.Name)) && (!activeOnly || e.Active)
}

// TroubleChange is the beginning or the end of a trouble.
type TroubleChange struct {
	State   string    `json:"state"`        // began or ended
	ID      string    `json:"id,omitempty"` // its kind, as in the status
	Key     string    `json:"key"`          // the same at its beginning and its end
	Subject string    `json:"subject"`      // such as "pool web", "balancer lb1" or "cluster"
	Outage  bool      `json:"outage"`       // the subject serves next to nobody
	Since   time.Time `json:"since"`
	Message string    `json:"message"` // one line for people
}

// Shortage compares how many backends of a pool are up with how many should be.
type Shortage struct {
	Wanted  int `json:"wanted"` // min_backends
	Up      int `json:"up"`
	Missing int `json:"missing"` // 0 if the minimum is met
}

// Member is a member at the time of the event.
type Member struct {
	Name string            `json:"name"`
	Role string            `json:"role"`    // balancer or agent
	Addr netip.AddrPort    `json:"address"` // its gossip address
	Apps []App             `json:"apps,omitempty"`
	Tags map[string]string `json:"tags,omitempty"`
}

// App is one app of an agent.
type App struct {
	Pool   string         `json:"pool"`
	Addr   netip.AddrPort `json:"address,omitzero"` // where it listens; empty while it is not announced
	Weight int            `json:"weight"`
	Drain  bool           `json:"drain,omitempty"`
}

// Format is the form in which a program gets an event.
type Format string

// The formats.
const (
	JSON Format = "json"
	Serf Format = "serf"
)

// Self describes this node for Serf's form.
type Self struct {
	Name string
	Tags map[string]string // the tag role is SERF_SELF_ROLE; "lb" without it
}

// Input is the input of a program: its environment except PATH, and its standard input.
type Input struct {
	Env   []string
	Stdin []byte
}

// Input converts an event into a format.
func (e Event) Input(f Format, self Self) (Input, error) {
	if f == Serf {
		return e.serf(self)
	}
	body, err := json.Marshal(e)
	if err != nil {
		return Input{}, fmt.Errorf("hook: %w", err)
	}
	return Input{Env: e.env(), Stdin: append(body, '\n')}, nil
}

// env returns the essentials, for programs that do not read JSON.
func (e Event) env() []string {
	env := []string{
		"TANDEM_EVENT=" + e.Name, "TANDEM_NODE=" + e.Node, "TANDEM_TIME=" + e.Time.UTC().Format(time.RFC3339Nano),
		"TANDEM_ACTIVE=" + strconv.FormatBool(e.Active),
	}
	add := func(name, value string) {
		if value != "" {
			env = append(env, "TANDEM_"+name+"="+value)
		}
	}
	var members, vips []string
	for _, m := range e.Members {
		members = append(members, m.Name)
	}
	for _, a := range e.VIPs {
		vips = append(vips, a.String())
	}
	add("MEMBERS", strings.Join(members, " "))
	add("POOL", e.Pool)
	add("BACKEND", e.Backend)
	add("BACKEND_NAME", e.BackendName)
	if e.Addr.IsValid() {
		add("ADDRESS", e.Addr.String())
	}
	if s := e.Shortage; s != nil {
		add("WANTED", strconv.Itoa(s.Wanted))
		add("UP", strconv.Itoa(s.Up))
		add("MISSING", strconv.Itoa(s.Missing))
	}
	add("GROUP", e.Group)
	add("VIPS", strings.Join(vips, " "))
	add("FROM", e.From)
	add("REASON", e.Reason)
	add("PEER", e.Peer)
	if e.Epoch > 0 {
		add("EPOCH", strconv.FormatUint(e.Epoch, 10))
	}
	add("USER_EVENT", e.UserEvent)
	add("SENDER", e.Sender)
	if t := e.Trouble; t != nil {
		add("STATE", t.State)
		add("TROUBLE", t.ID)
		add("SUBJECT", t.Subject)
		add("OUTAGE", strconv.FormatBool(t.Outage))
		add("MESSAGE", t.Message)
	}
	return clean(env)
}

// clean removes zero bytes, at which the kernel would end a variable. Names from the network cannot contain them. But a
// text from the proxy or the keeper must not prevent a program from running.
func clean(env []string) []string {
	for i, v := range env {
		env[i] = strings.ReplaceAll(v, "\x00", "")
	}
	return env
}

// MaxMembers limits the members in one event.
const MaxMembers = 256

// memberEvents are merged while they wait.
var memberEvents = []string{MemberJoin, MemberLeave, MemberFailed, MemberUpdate}

// merge adds a later event to e, if the merged event says the same as both of them in order.
func (e *Event) merge(later Event) bool {
	switch {
	case e.Name != later.Name || e.Node != later.Node:
		return false
	case e.Name == PoolBelowMinimum && e.Pool == later.Pool:
		*e = later
		return true
	case !slices.Contains(memberEvents, e.Name):
		return false
	}
	all := slices.Clone(e.Members) // another hook may use the same slice
	for _, m := range later.Members {
		if i := slices.IndexFunc(all, func(old Member) bool { return old.Name == m.Name }); i >= 0 {
			all[i] = m
		} else {
			all = append(all, m)
		}
	}
	if len(all) > MaxMembers {
		return false
	}
	seq, at, active := later.Seq, later.Time, later.Active
	e.Members, e.Seq, e.Time, e.Active = all, seq, at, active
	return true
}

// serf returns Serf's form. The standard input contains a line for each member, or the payload of a user event.
// Everything else is in the environment.
func (e Event) serf(self Self) (Input, error) {
	if !slices.Contains(SerfNames, e.Name) {
		return Input{}, fmt.Errorf("hook: Serf has no event %s", e.Name)
	}
	role := self.Tags["role"]
	if role == "" {
		role = "lb"
	}
	env := []string{"SERF_EVENT=" + e.Name, "SERF_SELF_NAME=" + self.Name, "SERF_SELF_ROLE=" + role, "SERF_TAG_ROLE=" + role}
	for _, key := range sortedKeys(self.Tags) {
		if name := serfVariable(key); name != "ROLE" {
			env = append(env, "SERF_TAG_"+name+"="+self.Tags[key])
		}
	}
	var in bytes.Buffer
	if e.Name == User {
		// Serf's clock counts user events. Seq counts all events, so it grows as well.
		env = append(env, "SERF_USER_EVENT="+e.UserEvent, "SERF_USER_LTIME="+strconv.FormatUint(e.Seq, 10))
		in.Write(e.Payload)
		if n := in.Len(); n > 0 && in.Bytes()[n-1] != '\n' {
			in.WriteByte('\n')
		}
	}
	for _, m := range e.Members {
		in.WriteString(m.serfLine())
	}
	return Input{Env: clean(env), Stdin: in.Bytes()}, nil
}

// serfLine returns name, address, role and tags, separated by tabs. The role is the tag of that name, or else the pool
// of an agent's first app; a balancer's is "lb".
func (m Member) serfLine() string {
	tags := maps.Clone(m.Tags)
	if tags == nil {
		tags = make(map[string]string)
	}
	put := func(key, value string) {
		if _, set := tags[key]; !set && value != "" {
			tags[key] = value
		}
	}
	if m.Role == "balancer" {
		put("role", "lb")
	}
	for _, a := range m.Apps { // only the first one counts
		put("role", a.Pool)
		put("pool", a.Pool)
		if a.Addr.IsValid() {
			put("port", strconv.Itoa(int(a.Addr.Port())))
		}
	}
	var all []string
	for _, key := range sortedKeys(tags) {
		all = append(all, key+"="+tags[key])
	}
	cells := []string{m.Name, m.Addr.Addr().String(), tags["role"], strings.Join(all, ",")}
	for i := range cells {
		cells[i] = serfClean.Replace(cells[i])
	}
	return strings.Join(cells, "\t") + "\n"
}

// serfClean prevents a text from looking like two cells or two lines.
var serfClean = strings.NewReplacer("\t", `\t`, "\n", `\n`)

// serfVariable turns a tag's name into a valid name for a shell variable.
func serfVariable(tag string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '_' {
			return r
		}
		return '_'
	}, strings.ToUpper(tag))
}

func sortedKeys(m map[string]string) []string { return slices.Sorted(maps.Keys(m)) }
