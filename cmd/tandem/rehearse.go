package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/rehearse"
)

func newRehearse() *cobra.Command {
	var (
		opts    clientFlags
		only    []string
		url     string
		urlFile string
		every   string
		yes     bool
		dry     bool
		unitDir string
	)
	cmd := &cobra.Command{
		Use:     "rehearse",
		Short:   "test failover on the live pair, and measure each outage",
		GroupID: groupControl,
		Args:    cobra.NoArgs,
		Long: `Inject faults into the live pair while a test client on an app server sends requests to the
VIP. The rehearsal hands the VIP over and back, and drains, stops and disconnects a backend.
It then kills the active balancer's proxy, cuts its links, and freezes the keeper process,
which holds the VIP. The exit code is 1 if a step fails or an outage is longer than documented.

It asks for confirmation, and runs only on a healthy pair. On any unexpected result or Ctrl-C,
it stops and restores everything. Each fault also expires by itself if the command is killed.

Run it as root on a balancer. It requires a balancer key. --every schedules regular rehearsals
during working hours.`,
		Example: `  sudo tandem rehearse --dry-run
  sudo tandem rehearse
  sudo tandem rehearse --only switch,power --url https://www.example.com/login
  sudo tandem rehearse --every 30d`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, name := range only {
				if !slices.Contains(rehearse.Names(), name) {
					return usage("there is no step %q; the steps are %s", name, strings.Join(rehearse.Names(), ", "))
				}
			}
			if urlFile != "" {
				b, err := os.ReadFile(urlFile)
				if err != nil {
					return err
				}
				url = strings.TrimSpace(string(b))
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			if every != "" {
				args := []string{"rehearse", "--yes", "--socket", opts.socket}
				if len(only) > 0 {
					args = append(args, "--only", strings.Join(only, ","))
				}
				return repeat(ctx, cmd.OutOrStdout(), unitDir, every, url, args)
			}
			people := cmd.OutOrStdout()
			if opts.json {
				people = cmd.ErrOrStderr()
			}
			report, err := rehearse.Run(ctx, api.NewClient(opts.socket), rehearse.Options{
				URL: url, Only: only, DryRun: dry,
				Printf:  func(format string, args ...any) { fmt.Fprintf(people, format+"\n", args...) },
				Confirm: func() (bool, error) { return yes || agreed(cmd.InOrStdin(), people), nil },
			})
			if err != nil {
				return err
			}
			switch planned := dry && report.Stopped == ""; {
			case opts.json:
				err = display.JSON(cmd.OutOrStdout(), report)
			case !planned: // the plan has already been printed
				report.Print(people)
			}
			if err == nil && !report.OK() {
				return &exitError{code: exitFailed}
			}
			return err
		},
	}
	opts.add(cmd)
	f := cmd.Flags()
	f.StringSliceVar(&only, "only", nil, "only these steps: "+strings.Join(rehearse.Names(), ", "))
	f.StringVar(&url, "url", "", "URL to request at the VIP (default the first site served)")
	f.StringVar(&urlFile, "url-file", "", "file with that URL, so that a password in it stays out of the process list")
	f.BoolVar(&yes, "yes", false, "skip the confirmation")
	f.BoolVar(&dry, "dry-run", false, "show the steps without running them")
	f.StringVar(&every, "every", "", "install a systemd timer: 7d, 30d or 90d; \"never\" removes it")
	f.StringVar(&unitDir, "unit-dir", "/etc/systemd/system", "where --every puts its units")
	f.Lookup("unit-dir").Hidden = true
	cmd.MarkFlagsMutuallyExclusive("url", "url-file")
	cmd.MarkFlagsMutuallyExclusive("every", "dry-run")
	_ = cmd.RegisterFlagCompletionFunc("only", cobra.FixedCompletions(rehearse.Names(), cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("every", cobra.FixedCompletions([]string{"7d", "30d", "90d", "never"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// agreed asks the user at the terminal. Without a terminal, only --yes counts as agreement.
func agreed(in io.Reader, out io.Writer) bool {
	f, ok := in.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		fmt.Fprintln(out, "\nThere is no terminal to ask on; --yes starts without a question.")
		return false
	}
	fmt.Fprint(out, "\nGo on? [y/N] ")
	line, _ := bufio.NewReader(f).ReadString('\n')
	answer := strings.ToLower(strings.TrimSpace(line))
	return answer == "y" || answer == "yes"
}

// calendar says when systemd runs rehearsals: on a Tuesday morning, when people are at work.
var calendar = map[string]string{
	"7d":  "Tue *-*-* 10:00",
	"30d": "Tue *-*-01..07 10:00",
	"90d": "Tue *-01,04,07,10-01..07 10:00",
}

const timerName = "tandem-rehearse.timer"

// repeat tells systemd to run the command regularly, or to stop that. Every user can read a unit and a command line, so a
// URL with a password or a query is kept in a file of its own.
func repeat(ctx context.Context, out io.Writer, dir, every, url string, args []string) error {
	timer, service := filepath.Join(dir, timerName), filepath.Join(dir, "tandem-rehearse.service")
	urlFile := filepath.Join(dir, "tandem-rehearse.url")
	if every == "never" {
		if _, err := os.Stat(timer); errors.Is(err, fs.ErrNotExist) {
			fmt.Fprintln(out, "no rehearsal was planned")
			return nil
		}
		if err := systemctl(ctx, "disable", "--now", timerName); err != nil {
			return err
		}
		if err := errors.Join(os.Remove(timer), os.Remove(service), os.RemoveAll(urlFile)); err != nil {
			return err
		}
		fmt.Fprintln(out, "no rehearsal is planned any more")
		return systemctl(ctx, "daemon-reload")
	}
	when := calendar[every]
	if when == "" {
		return usage("--every %s: choose 7d, 30d or 90d, or never", every)
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	if strings.ContainsFunc(exe+dir+url+strings.Join(args, ""), unicode.IsControl) {
		return usage("the URL or a path has a line feed or another control character, which cannot go into a unit")
	}
	switch {
	case strings.ContainsAny(url, "@?#"):
		args, err = append(args, "--url-file", urlFile), statefile.Replace(urlFile, []byte(url+"\n"), 0o600)
	case url != "":
		args, err = append(args, "--url", url), os.RemoveAll(urlFile)
	default:
		err = os.RemoveAll(urlFile)
	}
	if err != nil {
		return err
	}
	line := []string{quoted(exe)}
	for _, a := range args {
		line = append(line, quoted(a))
	}
	units := map[string]string{
		service: "# Made by 'tandem rehearse --every'.\n[Unit]\nDescription=Rehearse the failover of Tandem\nAfter=tandem.service\n\n[Service]\nType=oneshot\nExecStart=" + strings.Join(line, " ") + "\n",
		timer: "# Made by 'tandem rehearse --every'.\n[Unit]\nDescription=Rehearse the failover of Tandem now and then\n\n[Timer]\nOnCalendar=" + when +
			"\n# The two balancers do not begin together.\nRandomizedDelaySec=2h\n\n[Install]\nWantedBy=timers.target\n",
	}
	for _, path := range []string{service, timer} {
		if err := statefile.Replace(path, []byte(units[path]), 0o644); err != nil {
			return err
		}
	}
	if err := systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	if err := systemctl(ctx, "enable", "--now", timerName); err != nil {
		return err
	}
	fmt.Fprintf(out, "systemd rehearses from now on (%s, within two hours); the reports are in: journalctl -u tandem-rehearse\nThe metric tandem_rehearsal_time_seconds has the time of the last one. Do the same on the other balancer.\n", when)
	return nil
}

// quoted returns a word in the form that systemd reads from a command line.
func quoted(word string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%", "$", "$$").Replace(word) + `"`
}

func systemctl(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return errors.New("there is no systemd here; have cron run 'tandem rehearse --yes'")
	}
	if err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
