package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/api/trace"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/config/settings"
	"github.com/tandem-lb/tandem/internal/tools/display"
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
		Long: `Show the rule and filters that match URL, and why earlier rules do not match. No request is
sent, and rate and connection limits are ignored.

The command uses the running balancer's rules. To test a file without a balancer, use
--config.`,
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
				return display.JSON(cmd.OutOrStdout(), a)
			}
			return display.Route(cmd.OutOrStdout(), a)
		},
	}
	opts.add(cmd)
	f := cmd.Flags()
	f.StringVar(&method, "method", "GET", "method of the request")
	f.StringArrayVar(&headers, "header", nil, `header of the request, "Name: value"; may be repeated`)
	f.StringVarP(&file, "config", "c", "", "take the rules from this file, without a balancer")
	f.StringVar(&from, "from", "", "client IP address (default one outside all configured networks)")
	f.StringVar(&frontend, "frontend", "", "name of the frontend (default the one on the URL's port)")
	return cmd
}

// routesOf reads the rules of a file, or asks the balancer for those in effect.
func routesOf(ctx context.Context, file, socket string) ([]settings.Routes, error) {
	if file == "" {
		return api.NewClient(socket).Routes(ctx)
	}
	cfg, err := config.LoadView(file, accepted.Draft)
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
