package display

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"

	"github.com/tandem-lb/tandem/internal/tools/color"
)

// refreshInterval is how often --watch repeats the output.
const refreshInterval = time.Second

// Watch prints the output of show again and again, until ctx ends.
func Watch(ctx context.Context, w io.Writer, asJSON bool, show func(ctx context.Context, w io.Writer) error) error {
	p := page{out: w, json: asJSON, terminal: IsTerminal(w)}
	return p.watch(ctx, show)
}

// IsTerminal reports whether a person reads w, and not a script.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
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
