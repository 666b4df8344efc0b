package main

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// newLog creates the log of a daemon: text on standard error, with one line for each event. The daemon lives on if the
// program that reads its output dies. For that the signal must be caught; children would inherit an ignored one.
func newLog(process string, level slog.Leveler) *slog.Logger {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	return slog.New(slog.NewTextHandler(standardError(), &slog.HandlerOptions{Level: level})).With("process", process)
}

// standardError is the destination of errors and logs. If it is the journal, each line gets its priority, so that
// 'journalctl -p err' finds errors.
func standardError() io.Writer {
	if stream := os.Getenv("JOURNAL_STREAM"); stream != "" && stream == identity(os.Stderr) {
		return journal{os.Stderr}
	}
	return os.Stderr
}

// journal adds the priority before each line, in the form of sd-daemon(3).
type journal struct{ io.Writer }

func (j journal) Write(text []byte) (int, error) {
	var out []byte
	for line := range bytes.Lines(text) {
		priority := 3 // a line without a level is the reason why a process ends, so it is an error
		if _, level, ok := bytes.Cut(line, []byte("level=")); ok {
			switch {
			case bytes.HasPrefix(level, []byte("WARN")):
				priority = 4
			case bytes.HasPrefix(level, []byte("INFO")):
				priority = 6
			case bytes.HasPrefix(level, []byte("DEBUG")):
				priority = 7
			}
		}
		out = append(fmt.Appendf(out, "<%d>", priority), line...)
	}
	if _, err := j.Writer.Write(out); err != nil {
		return 0, err
	}
	return len(text), nil
}

// sameOrder is the longest time between two signals that count as one.
const sameOrder = 100 * time.Millisecond

// withoutDoubles passes signals on, but drops a SIGTERM or SIGINT that comes twice at almost the same time. timeout(1)
// and some supervisors send it both to the process and to its group. Otherwise the second one would end everything by
// force.
func withoutDoubles(signals <-chan os.Signal) <-chan os.Signal {
	out := make(chan os.Signal)
	go func() {
		var last time.Time
		for sig := range signals {
			if sig == syscall.SIGTERM || sig == syscall.SIGINT {
				now := time.Now()
				if now.Sub(last) < sameOrder {
					continue
				}
				last = now
			}
			out <- sig
		}
	}()
	return out
}
