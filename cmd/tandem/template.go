package main

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/hook/template"
	"github.com/tandem-lb/tandem/internal/tools/display"
)

func newTemplate() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "template",
		Short:   "preview a template or its data",
		GroupID: groupShow,
		Long: `A [[template]] keeps a file up to date with the current members, pools and backends. These
commands preview its input and output without writing anything.`,
		Example: "  tandem template render /etc/tandem/haproxy.cfg.tmpl",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return usage("say what to do: render FILE, or data") },
	}
	cmd.AddCommand(newTemplateRender(), newTemplateData())
	return cmd
}

func newTemplateRender() *cobra.Command {
	var socket string
	cmd := &cobra.Command{
		Use:   "render FILE",
		Short: "render a template to standard output",
		Long: `Render the template in FILE with this balancer's current data, and print the result. Nothing
is written or reloaded. To see the input, run 'tandem template data'.`,
		Example: "  tandem template render deploy/examples/haproxy.cfg.tmpl",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b, err := api.NewClient(socket).TemplateData(cmd.Context())
			if err != nil {
				return err
			}
			var data template.Data
			if err := json.Unmarshal(b, &data); err != nil {
				return fmt.Errorf("the balancer's data is not what this version of tandem expects: %w", err)
			}
			text, err := template.Text(args[0], data)
			if err != nil {
				return fmt.Errorf("%w; 'tandem template data' prints what a template sees", err)
			}
			_, err = cmd.OutOrStdout().Write(text)
			return err
		},
	}
	cmd.Flags().StringVar(&socket, "socket", api.DefaultSocket, "control socket of the balancer")
	return cmd
}

func newTemplateData() *cobra.Command {
	var opts clientFlags
	cmd := &cobra.Command{
		Use:   "data",
		Short: "print the data available to templates",
		Long: `Print the data available to templates on this balancer: the node, its VIPs, the cluster
members, and the pools with their backends. The output is always JSON.`,
		Example: "  tandem template data | jq '.pools[].backends[].name'",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b, err := api.NewClient(opts.socket).TemplateData(cmd.Context())
			if err != nil {
				return err
			}
			return display.JSON(cmd.OutOrStdout(), b)
		},
	}
	opts.add(cmd)
	return cmd
}
