package status

// GroupState is the state of a balancer in a VIP group.
type GroupState string

// The states of the election, and one for a balancer whose report cannot be relied on.
const (
	GroupInit     GroupState = "init"
	GroupBackup   GroupState = "backup"
	GroupActive   GroupState = "active"
	GroupDraining GroupState = "draining"
	GroupFault    GroupState = "fault"
	GroupUnknown  GroupState = "unknown"
)

// BackendState says whether a backend gets requests.
type BackendState string

// The states of a backend. BackendFailed is only shown, for a [FailedApp].
const (
	BackendUp     BackendState = "up"
	BackendDown   BackendState = "down"
	BackendDrain  BackendState = "drain"
	BackendMaint  BackendState = "maint"
	BackendFailed BackendState = "failed"
)

// Healthy reports whether a backend in this state passes its checks.
func (s BackendState) Healthy() bool { return s == BackendUp || s == BackendDrain }

// MemberState is what gossip says of a member.
type MemberState string

// The states of a member.
const (
	MemberAlive   MemberState = "alive"
	MemberSuspect MemberState = "suspect"
	MemberFailed  MemberState = "failed"
	MemberLeft    MemberState = "left"
)

// TrackState is the result of a track.
type TrackState string

// The states of a track.
const (
	TrackUp      TrackState = "up"
	TrackDown    TrackState = "down"
	TrackUnknown TrackState = "unknown" // before its first run
)

// ProxyState is what a proxy process is doing.
type ProxyState string

// The states of a proxy.
const (
	ProxyWarmingUp ProxyState = "warming up"
	ProxyServing   ProxyState = "serving"
	ProxyDraining  ProxyState = "draining"
)

// Enters and Leaves report whether an entry of the kind state goes to a state, or comes from it.
func (e Entry) Enters(s GroupState) bool { return e.To == string(s) }
func (e Entry) Leaves(s GroupState) bool { return e.From == string(s) }
