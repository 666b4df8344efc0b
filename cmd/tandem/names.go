package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tandem-lb/tandem/internal/config"
)

// suggestFlag adds to an error about an unknown flag which flag was probably meant.
func suggestFlag(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return err
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	slices.Sort(names)
	if meant := config.Nearest(unknown.GetSpecifiedName(), names); meant != "" {
		return fmt.Errorf("%w; did you mean %q?", err, meant)
	}
	return err
}

// explainArgs explains how to call a command that got too many or too few arguments. If a name was probably meant as
// the value of a flag, it says so.
func explainArgs(cmd *cobra.Command, args []string, err error) error {
	if err == nil {
		return nil
	}
	for _, flag := range []string{"to", "node"} {
		if len(args) == 1 && cmd.Flags().Lookup(flag) != nil && strings.Contains(err.Error(), "unknown command") {
			return fmt.Errorf("%s takes no %q; write %s --%s %s", cmd.CommandPath(), args[0], cmd.CommandPath(), flag, args[0])
		}
	}
	if strings.Contains(err.Error(), "unknown command") {
		err = fmt.Errorf("%s takes no %q", cmd.CommandPath(), args[0])
	}
	return fmt.Errorf("%w; it is called as: %s", err, strings.TrimSuffix(cmd.UseLine(), " [flags]"))
}
