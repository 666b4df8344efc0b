// Package webapp is a small web application. The demo, the lab and the tests put it behind a balancer. Its answers
// contain its name and what it saw of the client.
//
//	/          name, process id, number of requests, X-Forwarded-For; for browsers, a page that follows failovers
//	/whoami    the same and more, as JSON ([Answer])
//	/healthz   "ok"; is not counted
//	/slow      the same as /, after ?ms= milliseconds
//	/stream    ?n= lines, one each ?ms= milliseconds, chunked
//	/upload    bytes and SHA-256 of the body, as JSON ([Uploaded])
//	/echo      with Upgrade: echo, sends back what it receives, as a WebSocket app might
//
// It uses net/http on purpose: it stands for other people's apps, not for a part of the balancer.
package webapp

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Config sets the app's name and address.
type Config struct {
	Listen string         // host:port; default ":3000"
	Name   string         // shown in every answer; default: the host name
	Delay  time.Duration  // before every answer of "/"; default none
	Drain  time.Duration  // time for running requests to end after ctx has ended; default 10 s
	Ready  func(net.Addr) // called once the app listens; may be nil
	Log    *slog.Logger   // default: discards
}

// Run serves until ctx ends. Then it accepts no more requests, waits up to Config.Drain for running ones, and returns
// nil. Streams end early. An error says why it could not listen, or that requests were cut off. After Run has returned,
// at most a handler that was cut off may still run, until it notices.
func Run(ctx context.Context, cfg Config) error {
	cfg = withDefaults(cfg)
	l, err := net.Listen("tcp", cfg.Listen)
	if err != nil {
		return fmt.Errorf("webapp %s: %w; choose another address with --listen", cfg.Name, err)
	}
	app := &app{name: cfg.Name, delay: cfg.Delay, stopping: ctx.Done()}
	server := &http.Server{
		Handler:           app.routes(),
		ReadHeaderTimeout: 10 * time.Second,
		// Longer than any balancer's timeout. The balancer should close the connection, because it knows whether a
		// request is running.
		IdleTimeout: 5 * time.Minute,
		ErrorLog:    slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
	}
	cfg.Log.Info("webapp listens", "name", cfg.Name, "addr", l.Addr().String(), "pid", os.Getpid())
	if cfg.Ready != nil {
		cfg.Ready(l.Addr())
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	select {
	case err := <-served:
		return fmt.Errorf("webapp %s: %w", cfg.Name, err)
	case <-ctx.Done():
	}
	cfg.Log.Info("webapp drains", "name", cfg.Name, "at_most", cfg.Drain)
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), cfg.Drain)
	defer cancel()
	err = server.Shutdown(drain)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("webapp %s: requests cut off after %s", cfg.Name, cfg.Drain)
		server.Close()
	}
	<-served
	return err
}

func withDefaults(cfg Config) Config {
	if cfg.Listen == "" {
		cfg.Listen = ":3000"
	}
	if cfg.Name == "" {
		cfg.Name, _ = os.Hostname()
	}
	if cfg.Drain == 0 {
		cfg.Drain = 10 * time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return cfg
}

// Main runs the app as a program with these flags. It returns the exit code: 0 success, 1 failure, 2 wrong usage. The
// first SIGTERM or SIGINT drains the app, the second one ends it at once.
func Main(args []string, stderr io.Writer) int {
	cfg := Config{Log: slog.New(slog.NewTextHandler(stderr, nil))}
	flags := flag.NewFlagSet("webapp", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&cfg.Listen, "listen", ":3000", "`address` and port to listen on")
	flags.StringVar(&cfg.Name, "name", "", "`name` shown in answers (default: the host name)")
	flags.DurationVar(&cfg.Delay, "delay", 0, "`time` before each answer of /")
	flags.DurationVar(&cfg.Drain, "drain", 10*time.Second, "`time` that requests may still take after SIGTERM")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return 0
		}
		return 2
	}
	if flags.NArg() > 0 {
		fmt.Fprintf(stderr, "webapp: %q is not a flag; see: webapp -help\n", flags.Arg(0))
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	context.AfterFunc(ctx, stop) // restores the signals' default effect, so that the next one ends the process
	if err := Run(ctx, cfg); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}
