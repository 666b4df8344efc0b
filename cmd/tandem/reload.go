package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/diagnose"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

// allNodes stands for every balancer.
const allNodes = "all"

func newReload() *cobra.Command {
	var (
		opts              clientFlags
		proxy, dry, force bool
		node              string
	)
	cmd := &cobra.Command{
		Use:     "reload",
		Short:   "reload a balancer's configuration file",
		GroupID: groupControl,
		Args:    cobra.NoArgs,
		Long: `Reload this balancer's configuration and key files, as SIGHUP does. Backends keep their state
and counters, and new ones are checked before they get requests. Nothing changes if the file
has an error, an address is in use, or a change needs a restart. An edit that 'tandem apply'
has refused, or a list of networks that looks cut off, needs --force.

With --node all, each balancer reloads its own file; if one rejects its file, none reloads.
The command lists any remaining differences, and fails if they would affect clients after a
failover.` + otherNodeHelp + `

--proxy starts a new proxy process on the same sockets, without reloading the configuration.
The old process drains its connections for up to drain_time.`,
		Example: `  tandem reload --dry-run
  tandem reload
  tandem reload --node all
  tandem reload --proxy`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := reloading{client: api.NewClient(opts.socket), out: cmd.OutOrStdout(), json: opts.json, dry: dry, force: force, proxy: proxy}
			if node == allNodes {
				return r.all(cmd.Context())
			}
			a, err := r.request(cmd.Context(), node, dry)
			if err != nil {
				return err
			}
			return r.print(a)
		},
	}
	opts.add(cmd)
	cmd.Flags().BoolVar(&dry, "dry-run", false, "only show what would change")
	cmd.Flags().BoolVar(&force, "force", false, "also load a refused edit, or a list of networks that looks cut off")
	cmd.Flags().BoolVar(&proxy, "proxy", false, "replace the proxy process without reloading the configuration")
	targetNodeFlag(cmd, &node, "balancer to reload, or all (default this one)")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "proxy")
	cmd.MarkFlagsMutuallyExclusive("force", "proxy")
	return cmd
}

// reloading is one run of 'tandem reload'.
type reloading struct {
	client            *api.Client
	out               io.Writer
	json              bool
	dry, force, proxy bool
}

// request sends the command to one balancer.
func (r reloading) request(ctx context.Context, node string, dry bool) (api.Reload, error) {
	if r.proxy {
		done, err := r.client.ReplaceProxy(ctx, node)
		return api.Reload{Message: done.Message, Changes: []status.Change{}}, err
	}
	return r.client.Reload(ctx, node, api.ReloadOptions{DryRun: dry, Force: r.force})
}

func (r reloading) print(a api.Reload) error {
	switch {
	case r.json && r.proxy:
		return display.JSON(r.out, api.Done{Message: a.Message})
	case r.json:
		return display.JSON(r.out, a)
	}
	for _, c := range a.Changes {
		fmt.Fprintln(r.out, c.Text)
	}
	_, err := fmt.Fprintln(r.out, a.Message)
	return err
}

// nodeReload is the answer of one balancer.
type nodeReload struct {
	Node  string `json:"node"`
	Error string `json:"error,omitempty"`
	*api.Reload
}

// all sends the command to every balancer in turn, and prints the answers.
func (r reloading) all(ctx context.Context) error {
	c, err := r.client.Cluster(ctx)
	if err != nil {
		return err
	}
	var answers []nodeReload
	if !r.proxy {
		answers = r.each(ctx, c, true)
	}
	if refused := refusals(answers); refused == 0 && !r.dry {
		answers = r.each(ctx, c, false)
	} else if refused > 0 && !r.dry {
		err = errors.New("no balancer has reloaded, since one of them refused; correct what is named above, or reload each by itself with --node")
	}
	if refusals(answers) > 0 && err == nil {
		err = &exitError{code: exitFailed}
	}
	var differences []diagnose.Trouble
	if err == nil && !r.dry && !r.proxy {
		differences, err = r.differences(ctx)
	}
	if r.json {
		return errors.Join(display.JSON(r.out, answers), err)
	}
	for _, a := range answers {
		lines := []string{a.Error}
		if a.Reload != nil {
			lines = []string{a.Message}
			for _, change := range a.Changes {
				lines = append(lines, "  "+change.Text)
			}
		}
		fmt.Fprintf(r.out, "%s: %s\n", a.Node, strings.Join(lines, "\n"))
	}
	for _, t := range differences {
		fmt.Fprintln(r.out, t.What)
	}
	return err
}

// Balancers learn of each other's reloads within settleStep as a rule. A grave difference counts after settleSteps.
const (
	settleStep  = 200 * time.Millisecond
	settleSteps = 10
)

// differences compares the balancers after their reloads. Those for which clients would fail are the error.
func (r reloading) differences(ctx context.Context) (others []diagnose.Trouble, err error) {
	for range settleSteps {
		time.Sleep(settleStep)
		c, failed := r.client.Cluster(ctx)
		if failed != nil {
			return nil, failed
		}
		others, err = nil, nil
		for _, t := range diagnose.Differences(c) {
			if t.Bad {
				err = errors.Join(err, errors.New(t.What))
			} else {
				others = append(others, t)
			}
		}
		if err == nil {
			return others, nil
		}
	}
	return others, fmt.Errorf("each balancer has loaded its own file, and they differ; 'tandem apply' gives all the same\n%w", err)
}

// each asks the live balancers. It reports those that do not answer, and continues with the others.
func (r reloading) each(ctx context.Context, c status.Cluster, dry bool) (answers []nodeReload) {
	for _, v := range c.Nodes {
		switch v.Member {
		case status.MemberLeft:
			continue
		case status.MemberFailed:
			answers = append(answers, nodeReload{Node: v.Node, Error: notThere})
			continue
		}
		a, err := r.request(ctx, v.Node, dry)
		if err != nil {
			answers = append(answers, nodeReload{Node: v.Node, Error: err.Error()})
			continue
		}
		answers = append(answers, nodeReload{Node: v.Node, Reload: &a})
	}
	return answers
}

const notThere = "not asked: it is not there; it loads its file when it starts"

// refusals counts the balancers that refused.
func refusals(answers []nodeReload) (n int) {
	for _, a := range answers {
		if a.Error != "" && a.Error != notThere {
			n++
		}
	}
	return n
}

// printDone prints the result of a command.
func printDone(w io.Writer, done api.Done, asJSON bool) error {
	if asJSON {
		return display.JSON(w, done)
	}
	_, err := fmt.Fprintln(w, done.Message)
	return err
}
