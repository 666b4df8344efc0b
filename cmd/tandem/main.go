// "go install" with a version ignores the godebug lines of go.mod, so they are repeated here.
//go:debug x509negativeserial=1
//go:debug tlsdemote256ecc=0

// Command tandem is a high-availability load balancer in one binary: the balancer, the agent beside the apps, and the
// operator's command line.
//
// This package only contains flags, output and exit codes. The exit codes are: 0 success, 1 failure, 2 wrong usage, 3
// no balancer reachable.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/sys/limits"
	"github.com/tandem-lb/tandem/internal/tools/color"
)

func main() {
	lab.Init() // a helper process of the lab never returns from here
	limits.FitRuntime()
	code := execute(os.Args[1:], os.Stdout, withPriority(os.Stderr))
	flushLogs()
	os.Exit(code)
}

// Exit codes.
const (
	exitDone = iota
	exitFailed
	exitUsage
	exitUnreachable
)

// exitError ends the program with its own exit code. A nil err prints nothing.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// usage returns an error about how a command was called.
func usage(format string, args ...any) error {
	return &exitError{exitUsage, fmt.Errorf(format, args...)}
}

const (
	groupRun     = "run"
	groupControl = "steer"
	groupShow    = "look"
	groupSetup   = "setup"
)

// execute runs one command line and returns its exit code.
func execute(args []string, out, errOut io.Writer) int {
	root := rootFor(args)
	root.SetArgs(args)
	root.SetOut(out)
	root.SetErr(errOut)
	began := false // until a command's own code runs, every error is about usage
	root.SetFlagErrorFunc(suggestFlag)
	eachCommand(root, func(c *cobra.Command) {
		if want := c.Args; want != nil && !c.HasSubCommands() {
			c.Args = func(cmd *cobra.Command, args []string) error { return explainArgs(cmd, args, want(cmd, args)) }
		}
		if run := c.RunE; run != nil {
			c.RunE = func(cmd *cobra.Command, args []string) error {
				began = true
				return run(cmd, args)
			}
		}
	})
	called, err := root.ExecuteContextC(context.Background())
	if err == nil {
		return exitDone
	}
	var own *exitError
	code := exitFailed
	switch {
	case errors.As(err, &own):
		code = own.code
		if own.err == nil { // the command has printed everything
			return code
		}
	case !began:
		code = exitUsage
	case errors.Is(err, api.ErrUnreachable):
		code = exitUnreachable
	}
	if logQueues.stderr != nil { // the last line of a daemon must not block either
		errOut = withPriority(logQueues.stderr)
	}
	fmt.Fprintf(errOut, "%s %v\n", color.To(errOut).Red("tandem:"), err)
	if next := nextStep(err); next != "" && code == exitFailed {
		fmt.Fprintln(errOut, next)
	}
	if code == exitUsage {
		fmt.Fprintf(errOut, "See '%s --help'.\n", called.CommandPath())
	}
	return code
}

// nextStep returns what to do about an error that does not say so itself.
func nextStep(err error) string {
	var known *api.Error
	switch {
	case errors.As(err, &known) && known.Remedy == "":
		return "'tandem status', 'tandem timeline' and the balancer's log may say more."
	case errors.As(err, &known):
		return ""
	case errors.Is(err, fs.ErrPermission) && os.Geteuid() == 0:
		return "Root lacks that right here. Check who owns the files, and in a container its capabilities."
	case errors.Is(err, fs.ErrPermission):
		return "Try it as root, or as the user that the balancer runs as."
	case errors.Is(err, fs.ErrNotExist):
		return "Is the path right?"
	}
	return ""
}

// eachCommand calls do for every command below c.
func eachCommand(c *cobra.Command, do func(*cobra.Command)) {
	for _, sub := range c.Commands() {
		do(sub)
		eachCommand(sub, do)
	}
}

// rootFor returns the commands that a command line needs. A child of the keeper would keep all others in memory for life.
func rootFor(args []string) *cobra.Command {
	for _, child := range childCommands() {
		if slices.Equal(args, []string{child.Name()}) {
			root := &cobra.Command{Use: "tandem", SilenceErrors: true, SilenceUsage: true}
			root.AddCommand(child)
			return root
		}
	}
	return newRoot()
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "tandem",
		Short: "a high-availability load balancer in one binary",
		Long: `Tandem is a high-availability load balancer in one binary.

Two or more balancers share a virtual IP address (VIP), and web apps join by
themselves. Try it on this machine, without root:

  tandem demo`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version,
	}
	root.SetVersionTemplate("tandem {{.Version}}\n")
	root.AddGroup(
		&cobra.Group{ID: groupRun, Title: "Run:"},
		&cobra.Group{ID: groupControl, Title: "Control a running balancer:"},
		&cobra.Group{ID: groupShow, Title: "Show:"},
		&cobra.Group{ID: groupSetup, Title: "Set up:"},
	)
	root.SetHelpCommandGroupID(groupSetup)
	root.SetCompletionCommandGroupID(groupSetup)
	root.AddCommand(
		newDemo(), newLB(), newAgent(), newWitness(), newApply(), newConfirm(), newRollback(), newHistory(), newReload(), newRenew(), newHandover(), newDrain(), newReady(), newDismiss(), newMaint(), newWeight(), newRehearse(), newJoin(), newLeave(), newEvent(),
		newBlock(), newUnblock(),
		newStatus(), newTop(), newMembers(), newBackends(), newTimeline(), newWhy(), newLogs(), newWatch(), newTemplate(), newRoute(), newProfile(),
		newInit(), newCheck(), newDoctor(), newImport(), newKeygen(), newKeys(), newRelease(), newVersion(),
		newWebapp(), newDemoClient(), newDemoRelay(), newDemoBalancer(), newMan(),
	)
	root.AddCommand(childCommands()...)
	return root
}
