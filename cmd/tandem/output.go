package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"golang.org/x/term"
)

// table aligns cells below a heading. Each column is as wide as its visible text. An empty cell is shown as a dash.
type table struct {
	w    io.Writer
	ink  color.Ink
	rows [][]string // all of the same length
}

func newTable(w io.Writer, heading ...string) *table {
	t := &table{w: w, ink: color.To(w)}
	for i := range heading {
		heading[i] = t.ink.Bold(heading[i])
	}
	t.row(heading...)
	return t
}

func (t *table) row(cells ...string) {
	for i := range cells {
		cells[i] = cmp.Or(cells[i], "-")
	}
	t.rows = append(t.rows, cells)
}

// flush writes the table, without spaces after the last cell of a row.
func (t *table) flush() error {
	const gap = 2
	widths := make([]int, len(t.rows[0]))
	for _, r := range t.rows {
		for i, c := range r {
			widths[i] = max(widths[i], color.Width(c))
		}
	}
	b := bufio.NewWriter(t.w)
	for _, r := range t.rows {
		for i, c := range r {
			b.WriteString(c)
			if i < len(r)-1 {
				b.WriteString(strings.Repeat(" ", widths[i]-color.Width(c)+gap))
			}
		}
		b.WriteByte('\n')
	}
	return b.Flush()
}

// alarm is how urgently a state needs attention.
type alarm int

const (
	plain alarm = iota
	good
	warn
	broken
)

var alarms = map[string]alarm{
	"active": good, "up": good, "alive": good, "ready": good,
	"init": warn, "draining": warn, "drain": warn, "maint": warn, "suspect": warn, "unknown": warn, "stopped": warn,
	"fault": broken, "down": broken, "failed": broken, "conflict": broken, "refused": broken,
}

// state colours a list of states by the worst one: if one balancer sees a backend down, it is not well.
func state(ink color.Ink, words string) string {
	worst := plain
	for _, w := range strings.FieldsFunc(words, func(r rune) bool { return !unicode.IsLetter(r) }) {
		worst = max(worst, alarms[w])
	}
	return alarmed(ink, worst, words)
}

func alarmed(ink color.Ink, a alarm, s string) string {
	switch a {
	case good:
		return ink.Green(s)
	case warn:
		return ink.Yellow(s)
	case broken:
		return ink.Red(s)
	}
	return s
}

// counted colours a number of failures. 0 has no colour.
func counted(ink color.Ink, n uint64, s string) string {
	if n == 0 {
		return s
	}
	return ink.Red(s)
}

// safe colours the answer whether a balancer can be rebooted.
func safe(ink color.Ink, r status.Reboot) string {
	switch r.Safe {
	case status.RebootYes:
		return ink.Green(r.Safe)
	case status.RebootNo:
		return ink.Red(r.Safe)
	}
	return ink.Yellow(r.Safe)
}

// refreshInterval is how often --watch repeats the output.
const refreshInterval = time.Second

// watchFlag shows something once, or repeatedly with --watch.
type watchFlag struct{ watch bool }

func (a *watchFlag) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&a.watch, "watch", false, "show it again every second, until Ctrl-C; with --json one object a line")
}

// run calls show once, or repeatedly until Ctrl-C or SIGTERM, which is not an error.
func (a *watchFlag) run(cmd *cobra.Command, asJSON bool, show func(ctx context.Context, w io.Writer) error) error {
	out := cmd.OutOrStdout()
	if !a.watch {
		return show(cmd.Context(), out)
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	p := page{out: out, json: asJSON}
	if f, ok := out.(*os.File); ok {
		p.terminal = term.IsTerminal(int(f.Fd()))
	}
	return p.watch(ctx, show)
}

// page repeats the whole output. On a terminal it replaces the previous one, elsewhere it follows below.
type page struct {
	out      io.Writer
	json     bool
	terminal bool
}

// watch ends when ctx ends, which is not an error, or with an error of the first call of show. Later errors, such as
// during a restart of the balancer, are printed instead of the output.
func (p *page) watch(ctx context.Context, show func(ctx context.Context, w io.Writer) error) error {
	tick := time.NewTicker(refreshInterval)
	defer tick.Stop()
	for first := true; ; first = false {
		var b bytes.Buffer
		err := show(ctx, color.With(&b, color.To(p.out)))
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && first:
			return err
		case err != nil && p.json:
			b.Reset()
			_ = json.NewEncoder(&b).Encode(map[string]string{"error": err.Error()}) // cannot fail: it is only text
		case err != nil:
			fmt.Fprintf(&b, "\n%v\n", err)
		}
		if err := p.show(b.Bytes(), first); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// show shows the next output.
func (p *page) show(text []byte, first bool) error {
	var b bytes.Buffer
	switch {
	case p.json:
		if err := json.Compact(&b, text); err != nil {
			return err
		}
		b.WriteByte('\n')
	case p.terminal:
		b.WriteString("\x1b[H\x1b[2J")
		b.Write(text)
	default:
		if !first {
			b.WriteByte('\n')
		}
		b.Write(text)
	}
	_, err := p.out.Write(b.Bytes())
	return err
}
