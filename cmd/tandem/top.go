package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/admin/status"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"golang.org/x/term"
)

func newTop() *cobra.Command {
	var (
		opts     clientFlags
		interval time.Duration
		times    int
		node     string
	)
	cmd := &cobra.Command{
		Use:     "top",
		Short:   "watch requests, errors and latencies as they come",
		GroupID: groupShow,
		Args:    cobra.NoArgs,
		Long: `Show what is wrong, which balancer is active, and then for each frontend, pool and backend:
requests and errors a second, requests refused by limits, latency (half of the requests
took no longer than p50, one in a hundred longer than p99) and connections. Figures are
over the last 5 s, of all balancers together or of --node.

In a terminal it goes on until Ctrl-C. Elsewhere it prints once. With -n it prints so many
times. With --json each time is one line, an object as 'tandem status --cluster --json'
prints it.`,
		Example: `  tandem top
  tandem top -n 60 --json >> load.json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if interval < 100*time.Millisecond || interval > time.Hour {
				return usage("--interval %v: want 100ms to 1h", interval)
			}
			if times < 0 {
				return usage("-n %d: want a number of times, or 0 to go on", times)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			t := &topRun{client: api.NewClient(opts.socket), out: cmd.OutOrStdout(), interval: interval, times: times, node: node}
			out, ok := t.out.(*os.File)
			live := ok && term.IsTerminal(int(out.Fd())) && term.IsTerminal(int(os.Stdin.Fd())) && os.Getenv("TERM") != "dumb"
			if live && times == 0 && !opts.json {
				return t.watch(ctx, out)
			}
			if times == 0 && !live {
				t.times = 1
			}
			return t.print(ctx, opts.json)
		},
	}
	opts.add(cmd)
	cmd.Flags().DurationVar(&interval, "interval", time.Second, "time between two updates")
	cmd.Flags().IntVarP(&times, "times", "n", 0, "number of updates (default: until Ctrl-C in a terminal, else once)")
	nodeFlag(cmd, &node)
	return cmd
}

// topRun is one run of 'tandem top'.
type topRun struct {
	client   *api.Client
	out      io.Writer
	interval time.Duration
	times    int // 0: until ctx ends
	node     string
}

// fetch asks the balancer once.
func (t *topRun) fetch(ctx context.Context) (status.Cluster, error) {
	c, err := t.client.Cluster(ctx)
	if err != nil {
		return c, err
	}
	return only(c, t.node)
}

// print writes a table, or a line of JSON, each time.
func (t *topRun) print(ctx context.Context, asJSON bool) error {
	var m topModel
	for n := 0; t.times == 0 || n < t.times; n++ {
		if n > 0 && !pause(ctx, t.interval) {
			return nil
		}
		c, err := t.fetch(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case asJSON:
			err = json.NewEncoder(t.out).Encode(c)
		default:
			if n > 0 {
				fmt.Fprintln(t.out)
			}
			m.update(c, nil)
			err = m.print(t.out)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// pause waits for d. It returns false if ctx ends.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// The terminal's sequences that are needed: to use a separate screen without a cursor, and to write over a line.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l"
	leaveScreen = "\x1b[?25h\x1b[?1049l"
	home        = "\x1b[H"
	clearLine   = "\x1b[K"
	clearBelow  = "\x1b[J"
)

// watch shows the model on a separate screen until a key or ctx ends it. A balancer that does not answer at the start
// is an error. One that stops later may come back.
func (t *topRun) watch(ctx context.Context, out *os.File) error {
	c, err := t.fetch(ctx)
	if err != nil {
		return err
	}
	in := int(os.Stdin.Fd())
	was, err := term.MakeRaw(in)
	if err != nil {
		return fmt.Errorf("this terminal cannot be used for 'tandem top': %w; 'tandem top | cat' prints once", err)
	}
	defer term.Restore(in, was)
	fmt.Fprint(out, enterScreen)
	defer fmt.Fprint(out, leaveScreen)

	resized := make(chan os.Signal, 1)
	signal.Notify(resized, syscall.SIGWINCH)
	defer signal.Stop(resized)
	t.show(ctx, out, c, readKeys(os.Stdin), resized)
	return nil
}

// show draws the answers. It draws again after each key and each new size, until a key or ctx ends it. It never waits
// for an answer, so the keys work even if a balancer does not answer.
func (t *topRun) show(ctx context.Context, out *os.File, first status.Cluster, keys <-chan string, resized <-chan os.Signal) {
	m := topModel{ink: color.To(out)}
	m.update(first, nil)
	tick := time.NewTicker(t.interval)
	defer tick.Stop()
	type answer struct {
		c   status.Cluster
		err error
	}
	var answers chan answer // nil: there is no open question
	for !m.quit {
		draw(out, &m)
		select {
		case <-ctx.Done():
			return
		case key, ok := <-keys:
			if !ok {
				return
			}
			m.pressed(key)
		case <-resized:
		case a := <-answers:
			answers = nil
			m.update(a.c, a.err)
		case <-tick.C:
			if answers != nil {
				continue
			}
			ask := make(chan answer, 1)
			answers = ask
			go func() {
				c, err := t.fetch(ctx)
				ask <- answer{c, err}
			}()
		}
	}
}

// readKeys reads keys from a terminal. A read cannot be cancelled, so the goroutine ends with the input or the program.
func readKeys(in io.Reader) <-chan string {
	keys := make(chan string)
	go func() {
		defer close(keys)
		b := make([]byte, 64)
		for {
			n, err := in.Read(b)
			for _, key := range splitKeys(string(b[:n])) {
				keys <- key
			}
			if n == 0 || err != nil {
				return
			}
		}
	}()
	return keys
}

// splitKeys splits what was read at once into letters and the sequences of special keys (ECMA-48, 5.4: ESC [,
// parameters, and a last byte).
func splitKeys(s string) (keys []string) {
	for len(s) > 0 {
		n := 1
		if rest, ok := strings.CutPrefix(s, "\x1b["); ok {
			last := strings.IndexFunc(rest, func(r rune) bool { return r >= '@' && r <= '~' })
			n = len(s) - len(rest) + last + 1
		}
		keys, s = append(keys, s[:n]), s[n:]
	}
	return keys
}

func draw(out *os.File, m *topModel) {
	width, height, err := term.GetSize(int(out.Fd()))
	if err != nil {
		width, height = 80, 24
	}
	var b strings.Builder
	b.WriteString(home)
	for i, l := range m.screen(width, height) {
		if i > 0 {
			b.WriteString("\r\n")
		}
		b.WriteString(l + clearLine)
	}
	b.WriteString(clearBelow)
	fmt.Fprint(out, b.String())
}

// topRow is a frontend, pool or backend over all balancers. Its rates are added up. Its latencies are those of the
// balancer with most of its requests.
type topRow struct {
	Name     string      `json:"name"`
	Pool     string      `json:"pool,omitempty"`  // for a backend
	State    string      `json:"state,omitempty"` // for a backend: its state; for a pool: how many backends are up
	Live     status.Live `json:"live"`
	Current  int64       `json:"current"` // for a frontend: connections; for a backend: running requests
	busiest  float64     // rate of the balancer whose latencies are shown
	order    int         // position in the configuration
	children []*topRow   // backends of a pool
	up       int         // how many children are up
	seen     []seenState // this and the following fields are for a backend
	addr     string
	weight   int
	why      string // why it gets no requests, at least from one balancer
}

type seenState struct{ node, state string }

// add adds the report of one balancer.
func (r *topRow) add(l *status.Live, current int64) {
	r.Current += current
	if l == nil {
		return
	}
	if l.Requests >= r.busiest {
		r.busiest, r.Live.P50, r.Live.P95, r.Live.P99 = l.Requests, l.P50, l.P95, l.P99
	}
	r.Live.Requests += l.Requests
	r.Live.Errors += l.Errors
	r.Live.Refused += l.Refused
	r.Live.BytesIn += l.BytesIn
	r.Live.BytesOut += l.BytesOut
	r.Live.Window = max(r.Live.Window, l.Window)
}

// topRows adds up the reports of all balancers that are heard.
func topRows(c status.Cluster) (frontends, pools []*topRow) {
	fs, ps := make(map[string]*topRow), make(map[string]*topRow)
	get := func(all map[string]*topRow, name string) *topRow {
		if all[name] == nil {
			all[name] = &topRow{Name: name, order: len(all)}
		}
		return all[name]
	}
	for _, v := range c.Nodes {
		if !v.Fresh() {
			continue
		}
		for _, f := range v.Status.Frontends {
			get(fs, f.Name).add(f.Live, f.Current)
		}
		for _, p := range v.Status.Pools {
			pool := get(ps, p.Name)
			pool.add(p.Live, 0)
			for _, b := range p.Backends {
				pool.backend(v.Node, b)
			}
		}
	}
	for _, v := range c.Nodes {
		if !v.Fresh() {
			continue
		}
		for _, a := range v.Status.Failed {
			get(ps, a.Pool).backend(v.Node, failedRow(a))
		}
	}
	return inOrder(fs), inOrder(ps)
}

func inOrder(all map[string]*topRow) []*topRow {
	var out []*topRow
	for _, r := range all {
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b *topRow) int { return cmp.Compare(a.order, b.order) })
	for _, r := range out {
		for _, b := range r.children {
			b.State = b.seenAs()
			if b.State == "up" {
				r.up++
			}
		}
		if r.children != nil {
			r.State = fmt.Sprintf("%d of %d up", r.up, len(r.children))
		}
	}
	return out
}

// backend adds the report of one balancer about a backend of this pool.
func (r *topRow) backend(node string, b status.Backend) {
	i := slices.IndexFunc(r.children, func(o *topRow) bool { return o.Name == b.ID })
	if i < 0 {
		i = len(r.children)
		r.children = append(r.children, &topRow{Name: b.ID, Pool: r.Name, order: i})
	}
	one := r.children[i]
	one.add(b.Live, b.Current)
	one.seen = append(one.seen, seenState{node, b.State})
	one.addr, one.weight, one.why = b.Endpoint(), b.Weight, cmp.Or(one.why, b.Why)
	r.Current += b.Current
}

// seenAs returns a backend's state. If the balancers disagree, it returns each balancer's view.
func (r *topRow) seenAs() string {
	var words []string
	same := true
	for _, s := range r.seen {
		words = append(words, s.state+" on "+s.node)
		same = same && s.state == r.seen[0].state
	}
	if same && len(r.seen) > 0 {
		return r.seen[0].state
	}
	return strings.Join(words, ", ")
}

// colored returns the state with colours.
func (r *topRow) colored(ink color.Ink) string {
	switch {
	case r.children == nil:
		return state(ink, r.State)
	case r.up == 0:
		return ink.Red(r.State)
	case r.up < len(r.children):
		return ink.Yellow(r.State)
	}
	return ink.Green(r.State)
}

// topOrders are the possible sort orders of backends.
var topOrders = []string{"name", "requests", "errors", "p99"}

func sortRows(rows []*topRow, by string) []*topRow {
	rows = slices.Clone(rows)
	slices.SortStableFunc(rows, func(a, b *topRow) int {
		n := 0
		switch by {
		case "requests":
			n = cmp.Compare(b.Live.Requests, a.Live.Requests)
		case "errors":
			n = cmp.Compare(b.Live.Errors, a.Live.Errors)
		case "p99":
			n = cmp.Compare(b.Live.P99, a.Live.P99)
		}
		return cmp.Or(n, strings.Compare(a.Name, b.Name))
	})
	return rows
}

// perSecond writes a rate for people.
func perSecond(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 10:
		return fmt.Sprintf("%.1f", v)
	case v < 10_000:
		return fmt.Sprintf("%.0f", v)
	case v < 1e6:
		return fmt.Sprintf("%.1fk", v/1e3)
	}
	return fmt.Sprintf("%.1fM", v/1e6)
}

// errorRate writes a rate of errors.
func errorRate(ink color.Ink, v float64) string {
	if v == 0 {
		return perSecond(v)
	}
	return ink.Red(perSecond(v))
}

// refusedRate writes the rate of requests refused by limits. Refusing them is right, but a high rate deserves
// attention.
func refusedRate(ink color.Ink, v float64) string {
	if v == 0 {
		return perSecond(v)
	}
	return ink.Yellow(perSecond(v))
}

func bytesPerSecond(v float64) string {
	for _, unit := range []string{"B", "KiB", "MiB"} {
		if v < 1024 {
			return fmt.Sprintf("%.0f %s", v, unit)
		}
		v /= 1024
	}
	return fmt.Sprintf("%.1f GiB", v)
}

// briefly rounds a latency to about three digits.
func briefly(d time.Duration) string {
	switch {
	case d == 0:
		return "-"
	case d < time.Millisecond:
		return d.Round(time.Microsecond).String()
	case d < 10*time.Millisecond:
		return d.Round(100 * time.Microsecond).String()
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

// topModel is the state of the display of 'tandem top'.
type topModel struct {
	cluster status.Cluster
	err     error // of the last question; the display is older then
	order   int   // index in topOrders
	held    bool  // the display is frozen
	first   int   // the first visible line
	room    int   // lines below the head when it was last drawn
	quit    bool
	asked   bool      // there has been an answer
	ink     color.Ink // colours of the screen
}

// update handles an answer of the balancer.
func (m *topModel) update(c status.Cluster, err error) {
	switch {
	case m.held:
	case err != nil:
		m.err = err
	default:
		m.cluster, m.err, m.asked = c, nil, true
	}
}

// pressed handles one key: a letter, or the sequence of a special key.
func (m *topModel) pressed(key string) {
	switch key {
	case "q", "\x03", "\x04": // a raw terminal delivers Ctrl-C and Ctrl-D as bytes
		m.quit = true
	case "s":
		m.order = (m.order + 1) % len(topOrders)
	case " ":
		m.held = !m.held
	case "j", "\x1b[B": // down
		m.first++
	case "k", "\x1b[A": // up
		m.first = max(0, m.first-1)
	case "\x1b[6~": // page down
		m.first += m.room
	case "\x1b[5~": // page up
		m.first = max(0, m.first-m.room)
	}
}

// screen returns the lines for a terminal of this size: no more lines than fit, and none too long.
func (m *topModel) screen(width, height int) []string {
	head := []string{m.ink.Bold(m.title())}
	if m.err != nil {
		head = append(head, m.ink.Red("! "+m.err.Error()))
	}
	var b bytes.Buffer
	if m.asked {
		m.print(color.With(&b, m.ink))
	}
	body := strings.Split(strings.TrimRight(b.String(), "\n"), "\n")
	m.room = max(0, height-len(head))
	m.first = max(0, min(m.first, len(body)-m.room))
	body = body[m.first:]
	lines := append(head, body[:min(len(body), m.room)]...)
	for i, l := range lines {
		lines[i] = color.Cut(l, width)
	}
	return lines[:min(len(lines), height)]
}

func (m *topModel) title() string {
	held := "space holds"
	if m.held {
		held = "HELD, space goes on"
	}
	return fmt.Sprintf("tandem top  %s  q quits  %s  s sorts by %s  j k and arrows scroll", m.cluster.At.Format("15:04:05"), held, topOrders[(m.order+1)%len(topOrders)])
}

// print writes everything, for a file or a pipe.
func (m *topModel) print(w io.Writer) error {
	if err := printCluster(w, m.cluster); err != nil {
		return err
	}
	frontends, pools := topRows(m.cluster)
	fmt.Fprintln(w)
	t := newTable(w, "FRONTEND", "REQ/S", "ERR/S", "REFUSED/S", "P50", "P95", "P99", "CONNECTIONS", "IN/S", "OUT/S")
	for _, f := range frontends {
		t.row(f.Name, perSecond(f.Live.Requests), errorRate(t.ink, f.Live.Errors), refusedRate(t.ink, f.Live.Refused), briefly(f.Live.P50), briefly(f.Live.P95), briefly(f.Live.P99),
			fmt.Sprint(f.Current), bytesPerSecond(f.Live.BytesIn), bytesPerSecond(f.Live.BytesOut))
	}
	if err := t.flush(); err != nil {
		return err
	}
	fmt.Fprintln(w)
	t = newTable(w, "POOL, BACKEND", "STATE", "REQ/S", "ERR/S", "P50", "P95", "P99", "NOW")
	for _, p := range pools {
		t.topRow(p.Name, p)
		for _, b := range sortRows(p.children, topOrders[m.order]) {
			t.topRow("  "+b.Name, b)
		}
	}
	return t.flush()
}

func (t *table) topRow(name string, r *topRow) {
	t.row(name, r.colored(t.ink), perSecond(r.Live.Requests), errorRate(t.ink, r.Live.Errors), briefly(r.Live.P50), briefly(r.Live.P95), briefly(r.Live.P99), fmt.Sprint(r.Current))
}
