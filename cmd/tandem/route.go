package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

func newRoute() *cobra.Command {
	var (
		opts             clientFlags
		method, frontend string
		from             string
		headers          []string
		file             string
	)
	cmd := &cobra.Command{
		Use:     "route URL",
		Short:   "show where a request would go, and why",
		GroupID: groupShow,
		Args:    cobra.ExactArgs(1),
		Long: `Show which rule a request for URL matches, where it goes, and why the rules before do not
match. The filters that apply are listed, too. Nothing is sent.

The rules are those of the balancer on this host, or of the file that --config names; then no
balancer needs to run. The frontend is the one that listens on the port of the URL, or
--frontend. --from is the address of the client, for rules about networks (allow, deny,
source). Limits on rates and connections are left out: they depend on the current load.`,
		Example: `  tandem route https://www.example.com/api/items
  tandem route http://www.example.com/ --method POST --header 'X-Beta: yes'
  tandem route http://www.example.com/admin --from 192.0.2.7
  tandem route --config /etc/tandem/tandem.toml --json https://www.example.com/`,
		RunE: func(cmd *cobra.Command, args []string) error {
			question := trace.Query{URL: args[0], Method: method, Headers: headers, From: from, Frontend: frontend}
			if err := question.Check(); err != nil {
				return usage("%w", err)
			}
			all, err := routesOf(cmd.Context(), file, opts.socket)
			if err != nil {
				return err
			}
			a, err := trace.Explain(all, question)
			if err != nil {
				return err
			}
			if opts.json {
				return printJSON(cmd.OutOrStdout(), a)
			}
			return printTrace(cmd.OutOrStdout(), a)
		},
	}
	opts.add(cmd)
	f := cmd.Flags()
	f.StringVar(&method, "method", "GET", "method of the request")
	f.StringArrayVar(&headers, "header", nil, `header of the request, "Name: value"; may be repeated`)
	f.StringVarP(&file, "config", "c", "", "take the rules from this file, without a balancer")
	f.StringVar(&from, "from", "", "address of the client (default one in no network that the configuration names)")
	f.StringVar(&frontend, "frontend", "", "name of the frontend (default the one on the URL's port)")
	return cmd
}

// routesOf reads the rules of a file, or asks the balancer for those in effect.
func routesOf(ctx context.Context, file, socket string) ([]settings.Routes, error) {
	if file == "" {
		return api.NewClient(socket).Routes(ctx)
	}
	cfg, err := config.Load(file)
	if err != nil {
		return nil, err
	}
	var all []settings.Routes
	for _, f := range cfg.Frontends {
		if f.Mode == "http" {
			all = append(all, f.Routes())
		}
	}
	return all, nil
}

func printTrace(w io.Writer, a *trace.Result) error {
	ink := color.To(w)
	fmt.Fprintf(w, "%s, frontend %s\n", ink.Bold(a.Method+" "+a.URL), a.Frontend)
	for _, s := range a.Steps {
		if s.Fits {
			fmt.Fprintf(w, "  %s: %s\n", s.Rule, ink.Green("fits"))
		} else {
			fmt.Fprintf(w, "  %s: %s\n", s.Rule, s.Why)
		}
	}
	for _, f := range a.Filters {
		fmt.Fprintf(w, "  filter %s: %s\n", f.Name, ink.Green(cmp.Or(strings.Join(f.Effects, ", "), "fits")))
	}
	for _, text := range a.Warnings {
		fmt.Fprintf(w, "%s %s\n", ink.Yellow("warning:"), text)
	}
	switch a.Outcome {
	case "refused":
		fmt.Fprintf(w, "%s with %d: %s\n", ink.Red("refused"), a.Status, a.Why)
	case "redirect":
		fmt.Fprintf(w, "redirected to %s (%d)\n", ink.Bold(a.Location), a.Status)
	case "answer":
		fmt.Fprintf(w, "answered with %s\n", ink.Bold(strconv.Itoa(a.Status)))
	default:
		fmt.Fprintf(w, "goes to pool %s as %s\n", ink.Bold(poolsOf(a)), a.Sends)
	}
	if c := a.Changes; c != nil {
		printLines(w, "request", "set", c.SetRequest)
		printLines(w, "request", "added", c.AddRequest)
		printNames(w, "request", c.RemoveRequest)
		printLines(w, "answer", "set", c.SetResponse)
		printLines(w, "answer", "added", c.AddResponse)
		printNames(w, "answer", c.RemoveResponse)
	}
	return nil
}

// poolsOf names the pool of a request, or all pools that it may go to.
func poolsOf(a *trace.Result) string {
	var all []string
	for _, s := range a.Split {
		all = append(all, fmt.Sprintf("%s (weight %d)", s.Pool, s.Weight))
	}
	return cmp.Or(strings.Join(all, " or "), a.Pool)
}

func printLines(w io.Writer, of, what string, lines [][2]string) {
	for _, l := range lines {
		fmt.Fprintf(w, "  %s header %s: %s: %s\n", of, what, l[0], l[1])
	}
}

func printNames(w io.Writer, of string, names []string) {
	for _, n := range names {
		fmt.Fprintf(w, "  %s header removed: %s\n", of, n)
	}
}
