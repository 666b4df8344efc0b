// Package template creates files from the live members, pools and backends. It is for people who run another proxy, whose
// configuration changes with them.
//
// A template uses text/template. Its data is [Data]:
//
//	backend web
//	{{- range (.Pool "web").Backends }}
//	    server {{ ident .Name }} {{ hostport .Host .Port }} weight {{ .Weight }}{{ if .Drain }} disabled{{ end }}
//	{{- end }}
//
// [Text] renders a template. [Job.Apply] writes the result to its target, and guarantees:
//
//   - If the target already has this text, nothing is done.
//   - The target is replaced as a whole, by a rename. No program ever reads half of it, and after
//     a power cut it is either the old file or the new one.
//   - Its mode, owner and group stay. If the user may not give the new file to the old one's
//     owner, that is an error, and the owner does not change.
//   - If a check fails, nothing changes.
//   - Some earlier versions are kept: TARGET.1 is the newest.
//
// If the reload after that fails, or this process ends before, it is still owed. The next Apply runs it again, even if
// the text is the same. [Schedule] says when to apply: once for a burst, and again after a failure. It is pure.
//
// Members' own texts are inserted unchanged. Names and addresses were checked. But tags may contain spaces and quotes,
// and any host with the gossip key can choose them.
package template

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"text/template"
	"time"

	"github.com/tandem-lb/tandem/internal/sys/backoff"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
)

// fileWord stands for the new file's name in a check.
const fileWord = "{file}"

// Job is a template, with what to do with its text.
type Job struct {
	Source string
	Target string
	Check  []string // must succeed with the new file in place of {file}; nil: no check
	Reload []string // run after the target has changed; nil: none
	Keep   int      // earlier versions to keep
	// Run runs a program, and returns an error if it fails.
	Run func(ctx context.Context, argv []string) error
}

// Try returns the error that Apply would return with this data, except errors of the reload. It changes nothing.
func (j *Job) Try(ctx context.Context, data Data) error {
	text, err := Text(j.Source, data)
	if err != nil {
		return err
	}
	d, err := j.draft(ctx, j.realTarget(), text)
	if err == nil {
		d.Discard()
	}
	return err
}

// Apply renders the template with data and updates the target. changed says whether the target's text has changed, even
// if the reload then failed.
func (j *Job) Apply(ctx context.Context, data Data) (changed bool, err error) {
	target := j.realTarget()
	for _, path := range []string{j.Source, target} {
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // a pipe would wait for its writer
			return false, fmt.Errorf("template: %s is not a regular file", path)
		}
	}
	text, err := Text(j.Source, data)
	if err != nil {
		return false, err
	}
	old, err := os.ReadFile(target)
	switch {
	case err == nil && bytes.Equal(old, text):
	case err == nil || errors.Is(err, fs.ErrNotExist):
		switch err := j.replace(ctx, target, text); {
		case errors.Is(err, syscall.EXDEV), errors.Is(err, syscall.EBUSY): // as after docker run -v FILE:FILE
			return false, fmt.Errorf("%w; a file that is mounted by itself cannot be replaced: mount its folder instead", err)
		case err != nil:
			return false, err
		}
		changed = true
	default:
		return false, err
	}
	return changed, j.reload(ctx, pendingFile(target))
}

// pendingFile returns the name of an empty file beside the target. It exists from the change of the target until the
// reload has succeeded, so that a restart of this process does not forget the reload.
func pendingFile(target string) string {
	dir, base := filepath.Split(target)
	return filepath.Join(dir, "."+base+".reload-owed")
}

// reload runs the reload if it is owed.
func (j *Job) reload(ctx context.Context, owed string) error {
	if _, err := os.Lstat(owed); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if j.Reload != nil {
		if err := j.Run(ctx, j.Reload); err != nil {
			return fmt.Errorf("reload: %w", err)
		}
	}
	return os.Remove(owed)
}

// realTarget returns the path of the file to replace. If the target is a link, that is the file behind it.
func (j *Job) realTarget() string {
	if real, err := filepath.EvalSymlinks(j.Target); err == nil {
		return real
	}
	return j.Target
}

// replace writes text to the target, once the check has accepted it.
func (j *Job) replace(ctx context.Context, target string, text []byte) error {
	d, err := j.draft(ctx, target, text)
	if err != nil {
		return err
	}
	defer d.Discard()
	if err := j.keep(target); err != nil {
		return err
	}
	if j.Reload != nil {
		f, err := os.OpenFile(pendingFile(target), os.O_CREATE, 0o644)
		if err != nil {
			return err
		}
		f.Close()
	}
	return d.Commit()
}

// draft writes text to a new file next to the target, and runs the check on it.
func (j *Job) draft(ctx context.Context, target string, text []byte) (statefile.Draft, error) {
	d, err := statefile.NewDraft(target, text, func(f *os.File) error { return likeTarget(f, target) })
	if errors.Is(err, syscall.EROFS) {
		return d, fmt.Errorf("%s: %w; under systemd, give the unit ReadWritePaths=%[1]s; in a container, mount that directory writable", filepath.Dir(target), syscall.EROFS)
	}
	if opening := new(fs.PathError); errors.As(err, &opening) && opening.Op == "open" {
		err = fmt.Errorf("%w; the user that renders it must be allowed to write there", err)
	}
	if err != nil || j.Check == nil {
		return d, err
	}
	argv := make([]string, len(j.Check))
	for i, word := range j.Check {
		argv[i] = strings.ReplaceAll(word, fileWord, d.Path)
	}
	if err := j.Run(ctx, argv); err != nil {
		d.Discard()
		return d, fmt.Errorf("the check refuses the new file, so the old one stays: %w", err)
	}
	return d, nil
}

// likeTarget gives the new file the old one's mode, owner and group.
func likeTarget(f *os.File, target string) error {
	info, err := os.Stat(target)
	if errors.Is(err, fs.ErrNotExist) {
		return f.Chmod(0o644)
	}
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is no regular file", target)
	}
	if err := sameOwner(f, info); err != nil {
		return fmt.Errorf("%w; render it as the user to whom %s belongs", err, target)
	}
	return f.Chmod(info.Mode().Perm())
}

// keep stores the target as the newest earlier version. The target itself exists all the time.
func (j *Job) keep(target string) error {
	version := func(n int) string { return target + "." + strconv.Itoa(n) }
	now, err := os.Lstat(target)
	if err != nil || j.Keep == 0 {
		return nil
	}
	if newest, err := os.Lstat(version(1)); err == nil && os.SameFile(now, newest) {
		return nil // it was kept before, and could not be replaced then
	}
	for n := j.Keep; n > 1; n-- {
		if err := os.Rename(version(n-1), version(n)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := os.Remove(version(1)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Link(target, version(1))
}

// Data is the data for templates.
type Data struct {
	Node    string       `json:"node"`   // this balancer
	Active  bool         `json:"active"` // this balancer is the active one
	VIPs    []netip.Addr `json:"vips"`
	Members []Member     `json:"members"` // live members, by name
	Pools   []Pool       `json:"pools"`   // as in the configuration, by name
}

// Member is a live member.
type Member struct {
	Name string            `json:"name"`
	Role string            `json:"role"` // balancer or agent
	Host string            `json:"host"` // its address
	Tags map[string]string `json:"tags,omitempty"`
}

// Pool is a pool with its present backends, whatever their state.
type Pool struct {
	Name     string    `json:"name"`
	Backends []Backend `json:"backends"` // static ones, then members by name
}

// Backend is one running app.
type Backend struct {
	Name   string            `json:"name"`
	Host   string            `json:"host"` // an address; an IPv6 address has no brackets; for a Unix socket "unix:" and its path
	Port   int               `json:"port"`
	Weight int               `json:"weight"` // 1 to 256
	State  string            `json:"state"`  // up, down, drain or maint, from this balancer's checks
	Drain  bool              `json:"drain"`  // it must get no new requests
	Tags   map[string]string `json:"tags,omitempty"`
}

// Pool returns the pool of that name, or an error if there is none.
func (d Data) Pool(name string) (Pool, error) {
	for _, p := range d.Pools {
		if p.Name == name {
			return p, nil
		}
	}
	return Pool{}, fmt.Errorf("no pool %q is configured", name)
}

// Up returns the backends that are up.
func (p Pool) Up() []Backend {
	var up []Backend
	for _, b := range p.Backends {
		if b.State == "up" {
			up = append(up, b)
		}
	}
	return up
}

const (
	// mostQuiet is how long a change may wait for others, as a multiple of the quiescence.
	mostQuiet = 10
	// A failed template is tried again after firstRetry. The pause doubles up to longestRetry.
	firstRetry, longestRetry = time.Second, time.Minute
)

// Schedule says when to apply a template. It is pure.
type Schedule struct {
	Quiescence time.Duration

	first, last time.Time // times of the waiting changes; zero: there are none
	retry       time.Time // when to try again; zero: no need
	failures    int       // in a row
	busy        bool
}

// Changed records that the data has changed.
func (s *Schedule) Changed(now time.Time) {
	if s.first.IsZero() {
		s.first = now
	}
	s.last = now
}

// Due says whether to apply the template now. If so, it counts as started.
func (s *Schedule) Due(now time.Time) bool {
	next := s.Deadline()
	if next.IsZero() || now.Before(next) {
		return false
	}
	s.first, s.last, s.retry, s.busy = time.Time{}, time.Time{}, time.Time{}, true
	return true
}

// Deadline returns when Due will next return true if nothing else happens; zero: never.
func (s *Schedule) Deadline() time.Time {
	switch {
	case s.busy:
		return time.Time{}
	case s.first.IsZero():
		return s.retry
	}
	next := s.last.Add(s.Quiescence)
	if most := s.first.Add(mostQuiet * s.Quiescence); most.Before(next) {
		next = most
	}
	return next
}

// Ended records the result.
func (s *Schedule) Ended(now time.Time, ok bool) {
	s.busy = false
	if ok {
		s.failures = 0
		return
	}
	s.retry = now.Add(backoff.Delay(firstRetry, longestRetry, s.failures))
	s.failures++
}

const (
	maxSource = 1 << 20  // bytes of a template
	maxText   = 16 << 20 // bytes of the result
)

// functions are available in addition to those of text/template.
var functions = template.FuncMap{
	// ident turns a text into a word of letters, digits, dots, dashes and underscores.
	"ident": func(s string) string {
		return strings.Map(func(r rune) rune {
			if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' || r == '-' || r == '_' {
				return r
			}
			return '_'
		}, s)
	},
	// hostport puts brackets around an IPv6 address. A Unix socket has no port.
	"hostport": func(host string, port int) string {
		if strings.HasPrefix(host, "unix:") {
			return host
		}
		return net.JoinHostPort(host, strconv.Itoa(port))
	},
	"join": strings.Join,
}

// Text renders the template in the file at source. The file may have 1 MiB, and the result 16 MiB. An error names the
// file and the line.
func Text(source string, data Data) ([]byte, error) {
	t, err := parse(source)
	if err != nil {
		return nil, err
	}
	var out bounded
	if err := t.Execute(&out, data); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// Parse checks the syntax of the template in the file at source.
func Parse(source string) error {
	_, err := parse(source)
	return err
}

func parse(source string) (*template.Template, error) {
	f, err := os.Open(source)
	if err != nil {
		return nil, fmt.Errorf("template: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxSource+1))
	if err != nil {
		return nil, fmt.Errorf("template: %w", err)
	}
	if len(text) > maxSource {
		return nil, fmt.Errorf("template: %s has more than %d bytes", source, maxSource)
	}
	text = textfile.Decode(text)
	if err := textfile.Check(text); err != nil {
		return nil, fmt.Errorf("template: %s: %w", source, err)
	}
	return template.New(source).Funcs(functions).Option("missingkey=error").Parse(string(text))
}

var errTooLong = errors.New("the result is larger than 16 MiB")

type bounded struct{ bytes.Buffer }

func (b *bounded) Write(p []byte) (int, error) {
	if b.Len()+len(p) > maxText {
		return 0, errTooLong
	}
	return b.Buffer.Write(p)
}
