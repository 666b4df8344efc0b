package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/mdlayher/sdnotify"
	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/agent"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/container"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

func newAgent() *cobra.Command {
	var (
		flags config.AgentFlags
		file  string
		level slog.Level
	)
	cmd := &cobra.Command{
		Use:     "agent --pool POOL --port PORT --join SEED,… [flags] [-- COMMAND ARG…]",
		Short:   "register an app with the balancers, and optionally run it",
		GroupID: groupRun,
		Long: `Register an app with the balancers. It gets requests as soon as its health check passes. If
you give a command, the agent also starts the app, and restarts it when it exits.

On SIGTERM, the agent drains the app, stops it and leaves the cluster. A second SIGTERM stops
everything immediately.

For several apps, repeat --port. Repeat --pool, --weight and --check in the same order if they
differ. To run more processes or redirect their output, use --config.`,
		Example: `  tandem agent --pool web --port 3000 --join 192.168.42.42 -- node server.js
  tandem agent --pool web --port 8080 --join lb1,lb2 --check /healthz
  tandem agent --pool web --port 3000 --pool admin --port 3001 --join lb1 -- ./shop
  tandem agent --docker --join lb1,lb2
  tandem agent --config /etc/tandem/agent.toml`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 0 && len(args) > 0 {
				return fmt.Errorf("unexpected %q; the app's command comes after --", strings.Join(args, " "))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 && !anySet(cmd.Flags()) && textfile.MayHaveSettings(defaultAgentConfig) {
				file = defaultAgentConfig
			}
			flags.Command = args
			cfg, err := config.LoadAgent(file, flags)
			switch {
			case err != nil && file == "":
				return &exitError{exitUsage, err}
			case err != nil:
				return err
			}
			log := newLog("agent", level)
			for _, w := range cfg.Warnings {
				log.Warn(w.Error())
			}
			return runAgent(agent.Config{
				Agent: *cfg, Version: version, Log: log, Stdout: logQueues.stdout.Relay(), Stderr: logQueues.stderr.Relay(),
				InContainer: container.IsMainProcess(), NextKeys: func() [][]byte { return nextGossipKeys(file, flags) },
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&file, "config", "", "configuration file; flags override its settings (without arguments: "+defaultAgentConfig+")")
	f.StringArrayVar(&flags.Pools, "pool", nil, "pool that the app serves")
	f.StringArrayVar(&flags.Ports, "port", nil, "port that the app listens on; may be repeated")
	f.StringArrayVar(&flags.Weights, "weight", nil, "share of the requests, 1 to 256 (default: the pool's, or 100)")
	f.StringArrayVar(&flags.Checks, "check", nil, "health check: an HTTP path, or tcp (default tcp)")
	f.StringVar(&flags.Addr, "addr", "", "address of the app (default the gossip address; any other requires speak_for in the pool)")
	f.BoolVar(&flags.CheckTLS, "check-tls", false, "use TLS for the check, and verify the app's certificate")
	f.StringVar(&flags.CheckServerName, "check-server-name", "", "name that the certificate must have (default: the address that is checked)")
	f.StringVar(&flags.CheckCAFile, "check-ca-file", "", "PEM file of trusted CAs (default the system's)")
	f.StringVar(&flags.CheckInterval, "check-interval", "", "time between checks (default 1s)")
	f.StringVar(&flags.CheckTimeout, "check-timeout", "", "how long a check may take (default 3.5s)")
	f.StringVar(&flags.Rise, "rise", "", "consecutive successes before a failed app is up (default 2; a new app needs one)")
	f.StringVar(&flags.Fall, "fall", "", "consecutive failures before the app is down (default 3)")
	f.StringSliceVar(&flags.Join, "join", nil, "addresses of cluster members, or the VIP")
	f.StringVar(&flags.Name, "name", "", "this member's name (default: host name and port)")
	f.StringSliceVar(&flags.Tags, "tag", nil, "tags to announce: key=value")
	f.StringVar(&flags.Gossip, "gossip", "", "address:port of gossip (default all addresses, 7946 or a free port)")
	f.StringVar(&flags.Advertise, "advertise", "", "address that the others use for this member (default: detected)")
	f.StringVar(&flags.GossipKeyFile, "gossip-key-file", "", "file with the key that encrypts gossip")
	f.StringVar(&flags.Keyring, "keyring", "", "file that stores rotated gossip keys (default in $STATE_DIRECTORY or /var/lib/tandem-agent)")
	f.StringVar(&flags.Snapshot, "snapshot", "", "file that stores known VIPs and members (default in $STATE_DIRECTORY or /var/lib/tandem-agent)")
	f.StringVar(&flags.Socket, "socket", "", "unix socket on which the app can change its weight, and drain (default none)")
	f.StringVar(&flags.DrainTime, "drain-time", "", "how long to wait for open requests before stopping the app (default 20s)")
	f.StringVar(&flags.StopTimeout, "stop-timeout", "", "time between SIGTERM and SIGKILL for the app (default 10s)")
	f.StringVar(&flags.Restart, "restart", "", "restart policy: always, on-failure or never (default always)")
	f.StringVar(&flags.RestartLimit, "restart-limit", "", "exit with the app's exit code after this many consecutive restarts (default no limit)")
	f.StringVar(&flags.Prefix, "prefix", "", "prefix output with the process name: auto, always or never (default auto: if there are several)")
	f.StringVar(&flags.Syslog, "syslog", "", "syslog server for the app's output: tls://HOST, tcp://HOST or udp://HOST, with :PORT")
	dockerFlag(f, &flags.Docker, "announce this host's containers that have the label tandem.pool")
	f.BoolVar(&flags.IgnoreTraefik, "ignore-traefik", false, "with --docker: lift the protection that Traefik's own settings gave the containers")
	f.TextVar(&level, "log-level", slog.LevelInfo, "the log's `level`: debug, info, warn or error")
	return cmd
}

// nextGossipKeys returns the gossip keys with which the agent would start now, or nil if it would not start.
func nextGossipKeys(file string, flags config.AgentFlags) [][]byte {
	if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() { // a pipe cannot be read twice
		return nil
	}
	cfg, err := config.LoadAgent(file, flags)
	if err != nil {
		return nil
	}
	return cfg.Keys
}

func runAgent(cfg agent.Config) error {
	runtime.GOMAXPROCS(1) // the agent has little to do, and with a second thread that looks for work idling costs more
	wanted := agent.Signals()
	if signal.Ignored(syscall.SIGHUP) { // by nohup; the apps inherit that
		wanted = slices.DeleteFunc(wanted, func(s os.Signal) bool { return s == syscall.SIGHUP })
	}
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, wanted...)
	defer signal.Stop(signals)
	notify := systemdNotifier(cfg.Log)
	cfg.Started = func() { notify(sdnotify.Ready) }
	cfg.ShowStatus = func(status string) { notify(sdnotify.Statusf("%s", status)) }
	cfg.StateDir = agent.FindStateDir(agent.DefaultStateDir, cfg.Log)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if err := startWitness(ctx, cfg.Witness, cfg.Log); err != nil {
		return err
	}
	code, err := agent.Run(ctx, cfg, withoutDoubles(signals))
	if err != nil {
		return &exitError{code, err}
	}
	if code != exitDone {
		return &exitError{code: code}
	}
	return nil
}

// systemdNotifier returns a function that tells systemd the state of this process. It does nothing if systemd does not
// listen. The apps must not find systemd's socket.
func systemdNotifier(log *slog.Logger) func(state string) {
	socket := os.Getenv(sdnotify.Socket)
	if socket == "" {
		return func(string) {}
	}
	os.Unsetenv(sdnotify.Socket)
	return func(state string) {
		systemd, err := sdnotify.Open(socket)
		if err == nil {
			defer systemd.Close()
			err = systemd.Notify(state)
		}
		if err != nil {
			log.Warn("cannot tell systemd the state of this process", "state", state, "err", err)
		}
	}
}
