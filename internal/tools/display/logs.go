package display

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/shortname"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/sys/plural"
	"golang.org/x/sync/errgroup"
)

// followInterval is how often logs --follow asks for new lines.
const followInterval = 500 * time.Millisecond

// maxConcurrentQueries limits the agents that are asked at the same time.
const maxConcurrentQueries = 8

// LogLine is one line of one agent, as printed by --json.
type LogLine struct {
	Node string `json:"node"`
	api.LogLine
}

// ErrReported says that an agent did not answer. Its reason has been printed.
var ErrReported = errors.New("an agent did not answer")

// Logs prints what the apps of agents have printed.
type Logs struct {
	Client      *api.Client
	Out, ErrOut io.Writer
	JSON        bool
	Query       api.LogQuery // the first one to each agent

	at     map[string]api.LogQuery // by agent: the next query
	failed map[string]string       // by agent: the reported reason for a missing answer
}

// Run prints the present lines of these agents, or of all, and with follow the new ones until ctx ends.
func (l *Logs) Run(ctx context.Context, nodes []string, follow bool) error {
	l.at, l.failed = map[string]api.LogQuery{}, map[string]string{}
	nodes = l.fullNames(ctx, nodes)
	for {
		asked := nodes
		if len(nodes) == 0 {
			var err error
			if asked, err = l.agents(ctx); err != nil {
				return stopped(ctx, err)
			}
		}
		lines, more, err := l.round(ctx, asked)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, api.ErrUnreachable) {
			return err
		}
		for _, line := range lines {
			l.print(line)
		}
		if !follow && !more {
			return err
		}
		if more {
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(followInterval):
		}
	}
}

// fullNames replaces the short names of members. The first query reports a name that fits none.
func (l *Logs) fullNames(ctx context.Context, typed []string) (nodes []string) {
	members, _ := l.Client.Members(ctx, "")
	for _, word := range typed {
		names := shortname.Members(word, members)
		if len(names) == 0 {
			names = []string{word}
		}
		nodes = append(nodes, names...)
	}
	return nodes
}

func stopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// agents returns the names of all live agents.
func (l *Logs) agents(ctx context.Context) ([]string, error) {
	members, err := l.Client.Members(ctx, "")
	var names []string
	for _, m := range members {
		if m.Role == "agent" && (m.State == status.MemberAlive || m.State == status.MemberSuspect) {
			names = append(names, m.Name)
		}
	}
	return names, err
}

// round asks each node once. It returns the lines in order of time, and whether any node has more lines already. It
// reports nodes that do not answer itself, so the returned error does not repeat their reasons.
func (l *Logs) round(ctx context.Context, nodes []string) (lines []LogLine, more bool, err error) {
	pages, errs := make([]api.LogPage, len(nodes)), make([]error, len(nodes))
	var queries errgroup.Group
	queries.SetLimit(maxConcurrentQueries)
	for i, node := range nodes {
		q, known := l.at[node]
		if !known {
			q = l.Query
			q.Node = node
		}
		queries.Go(func() error {
			pages[i], errs[i] = l.Client.Logs(ctx, q)
			return nil
		})
	}
	_ = queries.Wait() // the errors are in errs
	for i, page := range pages {
		if errs[i] != nil {
			if errors.Is(errs[i], api.ErrUnreachable) {
				return nil, false, errs[i]
			}
			l.reportFailure(ctx, nodes[i], errs[i])
			err = ErrReported
			continue
		}
		delete(l.failed, nodes[i])
		was, known := l.at[nodes[i]]
		if known && was.Run != page.Run {
			fmt.Fprintf(l.ErrOut, "tandem: the agent %s was started again\n", nodes[i])
		} else if known && page.Lost > 0 {
			fmt.Fprintf(l.ErrOut, "tandem: missed %s of %s, which its agent no longer has\n", plural.Count(page.Lost, "line"), nodes[i])
		}
		l.at[nodes[i]] = api.LogQuery{Node: nodes[i], Run: page.Run, After: page.Next, Process: l.Query.Process, Last: l.Query.Last}
		more = more || page.More
		for _, line := range page.Lines {
			lines = append(lines, LogLine{nodes[i], line})
		}
	}
	slices.SortStableFunc(lines, func(a, b LogLine) int { return a.Time.Compare(b.Time) })
	return lines, more, err
}

// reportFailure reports once why a node does not answer.
func (l *Logs) reportFailure(ctx context.Context, node string, err error) {
	if ctx.Err() == nil && l.failed[node] != err.Error() {
		l.failed[node] = err.Error()
		fmt.Fprintf(l.ErrOut, "tandem: no log of %s: %v\n", node, err)
	}
}

func (l *Logs) print(line LogLine) {
	if l.JSON {
		_ = json.NewEncoder(l.Out).Encode(line)
		return
	}
	mark := ""
	if line.Cut {
		mark = " …"
	}
	fmt.Fprintf(l.Out, "%s %s/%s %s%s\n", line.Time.Local().Format("15:04:05.000"), line.Node, PlainText(line.Process), PlainText(line.Text), mark)
}
