package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/logqueue"
)

// logQueues are a daemon's standard error and standard output, which never block.
var logQueues struct{ stderr, stdout *logqueue.Writer }

// flushTime is how long a daemon waits for its logs when it ends.
const flushTime = time.Second

// newLog creates the log of a daemon: text on standard error, with one line for each event. The daemon lives on if the
// program that reads its output stalls or dies. For that SIGPIPE must be caught; children would inherit an ignored one.
func newLog(process string, level slog.Leveler) *slog.Logger {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	to := func(w io.Writer, level slog.Leveler) *slog.Logger {
		return slog.New(slog.NewTextHandler(withPriority(w), &slog.HandlerOptions{Level: level})).With("process", process)
	}
	notice := func(lines uint64) []byte {
		var b bytes.Buffer
		to(&b, nil).Warn("log lines were dropped, because this output was blocked or failed", "lines", lines)
		return b.Bytes()
	}
	logQueues.stderr, logQueues.stdout = logqueue.New(os.Stderr, notice), logqueue.New(os.Stdout, notice)
	log.SetOutput(logQueues.stderr) // libraries such as net/http write there
	return to(logQueues.stderr, level)
}

// flushLogs gives the last lines of a daemon a moment to be written.
func flushLogs() {
	if logQueues.stderr != nil {
		deadline := time.Now().Add(flushTime)
		logQueues.stderr.Flush(deadline)
		logQueues.stdout.Flush(deadline)
	}
}

// withPriority wraps a writer that leads to standard error. If that is the journal, each line gets its priority, so
// that 'journalctl -p err' finds errors.
func withPriority(w io.Writer) io.Writer {
	if stream := os.Getenv("JOURNAL_STREAM"); stream != "" && stream == identity(os.Stderr) {
		return journal{w}
	}
	return w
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

// doubleSignalWindow is the longest time between two signals that count as one.
const doubleSignalWindow = 100 * time.Millisecond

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
				if now.Sub(last) < doubleSignalWindow {
					continue
				}
				last = now
			}
			out <- sig
		}
	}()
	return out
}
