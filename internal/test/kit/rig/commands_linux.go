package rig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// The part of a site that deals with what an operator types and reads.

// Tandem runs one of the commands in a host and returns its output.
func (s *Site) Tandem(host string, args ...string) (string, error) {
	var out, errs bytes.Buffer
	p, err := s.Hosts[host].Start(lab.Command{Path: s.Exe(host), Args: args, Stdout: &out, Stderr: &errs})
	if err != nil {
		return "", err
	}
	if err := p.Wait(); err != nil {
		return out.String(), fmt.Errorf("%w: %s", err, errs.String())
	}
	return out.String(), nil
}

func (s *Site) Run(host string, args ...string) string {
	s.T.Helper()
	out, err := s.Tandem(host, args...)
	if err != nil {
		s.T.Fatalf("tandem %s on %s: %s%v", strings.Join(args, " "), host, out, err)
	}
	return out
}

// Command runs a system program in a host.
func (s *Site) Command(host, path string, args ...string) {
	s.T.Helper()
	log := new(testsite.Tail)
	p, err := s.Hosts[host].Start(lab.Command{Path: path, Args: args, Stdout: log, Stderr: log})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		s.T.Fatalf("%s %v in %s: %v: %s", path, args, host, err, log.String())
	}
}

type Finding struct{ ID, Level, What string }

// Doctor runs 'tandem doctor' in a host and returns its findings. failed means that it ended with
// code 1.
func (s *Site) Doctor(host string, args ...string) (found []Finding, failed bool) {
	s.T.Helper()
	out, err := s.Tandem(host, append([]string{"doctor", "--json"}, args...)...)
	if jerr := json.Unmarshal([]byte(out), &found); jerr != nil {
		s.T.Fatalf("doctor: %q, %v, %v", out, err, jerr)
	}
	return found, err != nil
}

// Entry is a line of 'tandem timeline --json', with the fields that the tests need.
type Entry struct {
	Seq                                              uint64
	Node, Kind, From, To, Reason, Peer, Who, Subject string
	Evidence                                         struct {
		Missed, Rounds int
		Silence        time.Duration
		Answers        map[string]int
		Signals        []string
	}
	Phases *struct{ Detect, Decide, Claim, Announce time.Duration }
}

// Timeline returns the entries of one balancer.
func (s *Site) Timeline(host string, args ...string) []Entry {
	s.T.Helper()
	all, err := s.TimelineAt(host, append(args, "--node", host)...)
	if err != nil {
		s.T.Fatal(err)
	}
	return all
}

// UntilPrints waits until the output of a command contains a text.
func (s *Site) UntilPrints(host, what, text string, args ...string) {
	s.T.Helper()
	s.Until(what, func() (bool, string) {
		out, err := s.Tandem(host, args...)
		return err == nil && strings.Contains(out, text), fmt.Sprint(out, err)
	})
}

// UntilSays waits until the output of a command has all these texts, and none of those that begin with "!".
func (s *Site) UntilSays(lb, command string, texts ...string) (out string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s$ tandem %s says %q", lb, command, texts), func() (bool, string) {
		printed, err := s.Tandem(lb, strings.Fields(command)...)
		out = fmt.Sprint(printed, err)
		for _, text := range texts {
			if text, absent := strings.CutPrefix(text, "!"); strings.Contains(out, text) == absent {
				return false, out
			}
		}
		return true, ""
	})
	return out
}

// UntilStatusSays waits for a text in the output of 'tandem status', and returns that output.
func (s *Site) UntilStatusSays(lb, text string) (out string) {
	s.T.Helper()
	s.Until(lb+" says "+text, func() (bool, string) {
		out, _ = s.Tandem(lb, "status") // its exit code says whether there is trouble
		return strings.Contains(strings.Join(strings.Fields(out), " "), text), out
	})
	return out
}

// UntilTold waits until a command prints all of these texts, whatever its exit code, and none of those that begin with !.
func (s *Site) UntilTold(lb, command string, texts ...string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("'tandem %s' on %s says %q", command, lb, texts), func() (bool, string) {
		out, err := s.Tandem(lb, strings.Fields(command)...)
		out = strings.Join(strings.Fields(fmt.Sprint(out, " ", err)), " ")
		for _, text := range texts {
			if text, absent := strings.CutPrefix(text, "!"); strings.Contains(out, text) == absent {
				return false, out
			}
		}
		return true, ""
	})
}

func (s *Site) UntilOverridden(lb, addr, state string) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s has the manual state %q on %s", addr, state, lb), func() (bool, string) {
		got := s.Overridden(lb, addr)
		return got == state, got
	})
}

// UntilPresent waits until lb sends all connections to the backend at addr, and sees so many up. "": to no single one.
func (s *Site) UntilPresent(lb, addr string, up int) {
	s.T.Helper()
	s.Until(fmt.Sprintf("%s uses %s, with %d up", lb, addr, up), func() (bool, string) {
		var st struct {
			Pools []struct {
				Present  string
				Backends []struct{ State string }
			}
		}
		out, _ := s.Tandem(lb, "status", "--json")
		if err := json.NewDecoder(strings.NewReader(out)).Decode(&st); err != nil || len(st.Pools) == 0 {
			return false, fmt.Sprint(err)
		}
		p, n := st.Pools[0], 0
		for _, b := range p.Backends {
			if b.State == "up" {
				n++
			}
		}
		return strings.TrimSuffix(strings.TrimPrefix(p.Present, "static "), ":7000") == addr && n == up, fmt.Sprint(p)
	})
}

func (s *Site) UntilNoTrouble(lb string) {
	s.T.Helper()
	s.UntilSays(lb, "status", "ports on", "!trouble:")
}

func (s *Site) WantRefusal(lb, why string, args ...string) {
	s.T.Helper()
	if out, err := s.Tandem(lb, args...); err == nil || !strings.Contains(err.Error(), why) {
		s.T.Fatalf("%v on %s: %q, %v; want a refusal with %q", args, lb, out, err, why)
	}
}

// ProbeNow returns after a round of probes, which a balancer makes before each change of maintenance.
func (s *Site) ProbeNow(lb string) { s.T.Helper(); s.Run(lb, "maint", "off") }

type PortResults struct {
	Node                                     string
	Open, Blocked, Suspect, Closed, Untested int
}

// UntilPorts waits until a balancer shows such results for a node.
func (s *Site) UntilPorts(lb, node, what string, ok func(PortResults) bool) {
	s.T.Helper()
	s.ProbeNow(lb)
	s.Until(fmt.Sprintf("%s calls the ports of %s %s", lb, node, what), func() (bool, string) {
		var st struct {
			Groups []struct{ Reach struct{ Nodes []PortResults } }
		}
		if err := s.GetJSON(lb, "/v1/status", &st); err != nil {
			return false, err.Error()
		}
		for _, r := range st.Groups[0].Reach.Nodes {
			if r.Node == node && ok(r) {
				return true, ""
			}
		}
		return false, fmt.Sprintf("%+v", st)
	})
}

func (s *Site) UntilAllOpen(lb string) {
	s.T.Helper()
	for _, node := range Balancers {
		s.UntilPorts(lb, node, "open", func(r PortResults) bool { return r.Open > 0 && r == PortResults{Node: node, Open: r.Open} })
	}
}

// Fetch returns the body at url, as the client gets it.
func (s *Site) Fetch(url string) string {
	s.T.Helper()
	resp, err := HTTPFrom(s.Client, testenv.Patience).Get(url)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		s.T.Fatalf("%s: %s, %v\n%s", url, resp.Status, err, body)
	}
	return string(body)
}

// Status is the output of 'tandem status --json' in a host, with the fields that the tests need.
type Status struct {
	At            time.Time
	KeeperAge     time.Duration `json:"keeper_age"`
	Authenticated bool
	Maint         time.Time
	Adverts       struct {
		Sent, Heard uint64
		Refused     map[string]uint64
	}
	Groups []struct {
		State, Active, Reason string
		Since                 time.Time
		Lossy                 string
		VRRP                  []struct{ Partner struct{ Master bool } }
		Answers               struct{ IPv4, IPv6 string }
		SelfTests             []struct {
			Lossless bool
			At       time.Time
			Why      string
		} `json:"self_tests"`
		Tickle struct {
			Told, Known, Sent int
			IdleReports       int `json:"idle_reports"`
		}
		Forwards []struct {
			Backends map[string]int
			NoVIP    map[string]string `json:"no_vip"`
			Error    string
		}
		Routes *struct{ State, Why string }
		Spread *struct {
			On       bool
			Why      string
			Carriers []struct {
				Node        string
				Percent     int
				Connections int64
			}
		}
		Epoch   uint64
		Fitness uint8
		Peers   []struct {
			Node     string
			State    string
			Fitness  uint8
			HeardAgo time.Duration `json:"heard_ago"`
		}
	}
	Tracks    []struct{ Name, State, Reason string }
	Processes []struct {
		Name     string
		PID      int
		Doing    string
		Clients  int64
		Restarts int
		Ready    bool
		OwnUser  bool   `json:"own_user"`
		UserNote string `json:"user_note"`
		UID      int
		CapEff   string `json:"cap_eff"`
		NoNew    bool   `json:"no_new_privs"`
		RSS      int64  `json:"rss_bytes"`
	}
	Frontends []struct {
		Name                  string
		Connections, Requests uint64
	}
	Pools []struct {
		Name     string
		Backends []struct{ ID, State string }
	}
	Members []struct{ Name, State, Addr string }
}

func (s *Site) Status(host string) (Status, error) {
	var st Status
	return st, s.GetJSON(host, "/v1/status", &st)
}

// GetJSON sends a question to a balancer's control process. The answer is that of the command with --json. But the
// command takes 50 ms of processor time to start, which is too much for a test that asks again and again.
func (s *Site) GetJSON(host, question string, into any) error {
	socket, err := s.Hosts[host].File("/run/tandem/control.sock")
	if err != nil {
		return err
	}
	c := HTTPAt(socket)
	c.Transport.(*http.Transport).DisableKeepAlives = true
	resp, err := c.Get("http://" + host + question)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s to %s", host, resp.Status, question)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// Overridden returns the manual state of a backend on a balancer; "" if it has none.
func (s *Site) Overridden(lb, addr string) string {
	s.T.Helper()
	var st struct {
		Pools []struct {
			Backends []struct {
				Addr     string
				Override struct{ State string } `json:"by_hand"`
			}
		}
	}
	if err := s.GetJSON(lb, "/v1/status", &st); err != nil {
		return err.Error()
	}
	for _, p := range st.Pools {
		for _, b := range p.Backends {
			if b.Addr == addr {
				return b.Override.State
			}
		}
	}
	return "no such backend"
}

// UntilItLogs waits for a text in the log of a host.
func (s *Site) UntilItLogs(host, text string) {
	s.T.Helper()
	s.Until(host+" logs "+text, func() (bool, string) {
		log := s.Logs[host].String()
		return strings.Contains(log, text), log
	})
}

// GroupState is what a balancer says of the VIP.
type GroupState struct {
	State, Active, Lossy string
	Since                time.Time
	Epoch                uint64
	Fitness              uint8
	CannotServe          string `json:"cannot_serve"`
	ForwardError         string `json:"forward_error"`
	SelfTests            []struct {
		Lossless bool
		Why      string
	} `json:"self_tests"`
	Spread struct{ On bool }
	Routes struct{ State string }
	VRRP   []struct {
		Priority uint8
		Partner  struct{ Master bool }
	}
}

// TimelineAt returns the entries of all balancers, as one balancer reports them.
func (s *Site) TimelineAt(host string, args ...string) ([]Entry, error) {
	out, err := s.Tandem(host, append([]string{"timeline", "--json"}, args...)...)
	if err != nil {
		return nil, err
	}
	var told struct{ Entries []Entry }
	err = json.Unmarshal([]byte(out), &told)
	return told.Entries, err
}

// FollowRebootAdvice types on a balancer what its status advises before its reboot, once the status says a text. It returns
// the command's output when the reboot is called safe.
func (s *Site) FollowRebootAdvice(lb, text string) string {
	s.T.Helper()
	question := "reboot " + lb + "? "
	status := s.UntilSays(lb, "status --cluster", question+text)
	advice := regexp.MustCompile(regexp.QuoteMeta(question) + `.* First: tandem ([^,.]+)`).FindStringSubmatch(status)
	if advice == nil {
		s.T.Fatalf("no command is advised:\n%s", status)
	}
	out, err := s.Tandem(lb, strings.Fields(advice[1])...)
	s.Must(err)
	s.UntilSays(lb, "status --cluster", question+"yes")
	return out
}
