package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
)

// The part of a site that deals with what an operator types and reads.

// tandem runs one of the commands in a host and returns its output.
func (s *site) tandem(host string, args ...string) (string, error) {
	var out, errs bytes.Buffer
	p, err := s.hosts[host].Start(lab.Command{Path: s.exe(host), Args: args, Stdout: &out, Stderr: &errs})
	if err != nil {
		return "", err
	}
	if err := p.Wait(); err != nil {
		return out.String(), fmt.Errorf("%w: %s", err, errs.String())
	}
	return out.String(), nil
}

func (s *site) run(host string, args ...string) string {
	s.t.Helper()
	out, err := s.tandem(host, args...)
	if err != nil {
		s.t.Fatalf("tandem %s on %s: %s%v", strings.Join(args, " "), host, out, err)
	}
	return out
}

// command runs a system program in a host.
func (s *site) command(host, path string, args ...string) {
	s.t.Helper()
	log := new(testsite.Tail)
	p, err := s.hosts[host].Start(lab.Command{Path: path, Args: args, Stdout: log, Stderr: log})
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		s.t.Fatalf("%s %v in %s: %v: %s", path, args, host, err, log.String())
	}
}

type finding struct{ ID, Level, What string }

// doctor runs 'tandem doctor' in a host and returns its findings. failed means that it ended with
// code 1.
func (s *site) doctor(host string, args ...string) (found []finding, failed bool) {
	s.t.Helper()
	out, err := s.tandem(host, append([]string{"doctor", "--json"}, args...)...)
	if jerr := json.Unmarshal([]byte(out), &found); jerr != nil {
		s.t.Fatalf("doctor: %q, %v, %v", out, err, jerr)
	}
	return found, err != nil
}

// entry is a line of 'tandem timeline --json', with the fields that the tests need.
type entry struct {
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

// timeline returns the entries of one balancer.
func (s *site) timeline(host string, args ...string) []entry {
	s.t.Helper()
	all, err := timelineAt(s, host, append(args, "--node", host)...)
	if err != nil {
		s.t.Fatal(err)
	}
	return all
}

// untilPrints waits until the output of a command contains a text.
func (s *site) untilPrints(host, what, text string, args ...string) {
	s.t.Helper()
	s.until(what, func() (bool, string) {
		out, err := s.tandem(host, args...)
		return err == nil && strings.Contains(out, text), fmt.Sprint(out, err)
	})
}

// untilSays waits until the output of a command has all these texts, and none of those that begin with "!".
func (s *site) untilSays(lb, command string, texts ...string) (out string) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s$ tandem %s says %q", lb, command, texts), func() (bool, string) {
		printed, err := s.tandem(lb, strings.Fields(command)...)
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

// untilStatusSays waits for a text in the output of 'tandem status', and returns that output.
func (s *site) untilStatusSays(lb, text string) (out string) {
	s.t.Helper()
	s.until(lb+" says "+text, func() (bool, string) {
		out, _ = s.tandem(lb, "status") // its exit code says whether there is trouble
		return strings.Contains(strings.Join(strings.Fields(out), " "), text), out
	})
	return out
}

// untilTold waits until a command prints all of these texts, whatever its exit code, and none of those that begin with !.
func (s *site) untilTold(lb, command string, texts ...string) {
	s.t.Helper()
	s.until(fmt.Sprintf("'tandem %s' on %s says %q", command, lb, texts), func() (bool, string) {
		out, err := s.tandem(lb, strings.Fields(command)...)
		out = strings.Join(strings.Fields(fmt.Sprint(out, " ", err)), " ")
		for _, text := range texts {
			if text, absent := strings.CutPrefix(text, "!"); strings.Contains(out, text) == absent {
				return false, out
			}
		}
		return true, ""
	})
}

func (s *site) untilOverridden(lb, addr, state string) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s has the manual state %q on %s", addr, state, lb), func() (bool, string) {
		got := overridden(s, lb, addr)
		return got == state, got
	})
}

// untilPresent waits until lb sends all connections to the backend at addr, and sees so many up. "": to no single one.
func (s *site) untilPresent(lb, addr string, up int) {
	s.t.Helper()
	s.until(fmt.Sprintf("%s uses %s, with %d up", lb, addr, up), func() (bool, string) {
		var st struct {
			Pools []struct {
				Present  string
				Backends []struct{ State string }
			}
		}
		out, _ := s.tandem(lb, "status", "--json")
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

func (s *site) untilNoTrouble(lb string) {
	s.t.Helper()
	s.untilSays(lb, "status", "ports on", "!trouble:")
}

func (s *site) wantRefusal(lb, why string, args ...string) {
	s.t.Helper()
	if out, err := s.tandem(lb, args...); err == nil || !strings.Contains(err.Error(), why) {
		s.t.Fatalf("%v on %s: %q, %v; want a refusal with %q", args, lb, out, err, why)
	}
}

// probeNow returns after a round of probes, which a balancer makes before each change of maintenance.
func (s *site) probeNow(lb string) { s.t.Helper(); s.run(lb, "maint", "off") }

type portResults struct {
	Node                                     string
	Open, Blocked, Suspect, Closed, Untested int
}

// untilPorts waits until a balancer shows such results for a node.
func (s *site) untilPorts(lb, node, what string, ok func(portResults) bool) {
	s.t.Helper()
	s.probeNow(lb)
	s.until(fmt.Sprintf("%s calls the ports of %s %s", lb, node, what), func() (bool, string) {
		var st struct {
			Groups []struct{ Reach struct{ Nodes []portResults } }
		}
		if err := s.getJSON(lb, "/v1/status", &st); err != nil {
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

func (s *site) untilAllOpen(lb string) {
	s.t.Helper()
	for _, node := range balancers {
		s.untilPorts(lb, node, "open", func(r portResults) bool { return r.Open > 0 && r == portResults{Node: node, Open: r.Open} })
	}
}

// fetch returns the body at url, as the client gets it.
func (s *site) fetch(url string) string {
	s.t.Helper()
	resp, err := httpFrom(s.client, patience).Get(url)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		s.t.Fatalf("%s: %s, %v\n%s", url, resp.Status, err, body)
	}
	return string(body)
}

// status is the output of 'tandem status --json' in a host, with the fields that the tests need.
type status struct {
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

func (s *site) status(host string) (status, error) {
	var st status
	return st, s.getJSON(host, "/v1/status", &st)
}

// getJSON sends a question to a balancer's control process. The answer is that of the command with --json. But the
// command takes 50 ms of processor time to start, which is too much for a test that asks again and again.
func (s *site) getJSON(host, question string, into any) error {
	socket, err := s.hosts[host].File("/run/tandem/control.sock")
	if err != nil {
		return err
	}
	c := httpAt(socket)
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
