package apply

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/config/accepted"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	ct "github.com/tandem-lb/tandem/internal/test/certtest"
)

// site is two balancers with real directories, in fake time. Each has an operator, whose edits only ever add something
// with a new number: a frontend, or a denied address. A frontend on a port from 6000 to 6999 breaks the site.
type site struct {
	*testing.T
	rand      *rand.Rand
	now       time.Time
	balancers []*balancer
	number    int
	crashes   bool // they may now strike in the middle of a command
	log       []string

	withdrawn []string // admin tokens
}

type balancer struct {
	store
	place
	site     *site
	name     string
	node     *rollout.Node
	inEffect *config.Bundle
	saved    map[string]string // what its operator has last written to each file
	refused  string            // the text of the draft, if an apply of it has failed
}

type crash struct{}

var numbered = regexp.MustCompile(`:\d{4}|10\.0\.\d+\.1`)

func numbersIn(b *config.Bundle) []string {
	return numbered.FindAllString(string(b.Text)+string(b.Files["denied.txt"].Data), -1)
}

func newSite(t *testing.T, seed uint64) *site {
	s := &site{T: t, rand: rand.New(rand.NewPCG(seed, 0)), now: time.Now()}
	first := withSite("", "site", ".key", ct.Issue(nil, "www", ct.Valid(-ct.Day, ct.Day)))
	first.Text = append(first.Text, "[[frontend]]\nlisten = ':81'\npool = 'web'\ndeny_files = ['denied.txt']\n"...)
	first.Text = append(first.Text, "[control]\nstatus = ':936'\nadmin_token_file = 'token'\n"...)
	first.Files["denied.txt"], first.Files["token"] = config.File{Data: []byte("192.0.2.1\n")}, config.File{Data: keyFile("t")}
	for _, name := range []string{"lb1", "lb2"} {
		b := &balancer{place: newPlace(t), site: s, name: name, saved: map[string]string{}}
		b.store.path = b.place.path
		for path, f := range first.At(b.home()).Files {
			b.write(path, string(f.Data))
		}
		b.start()
		s.balancers = append(s.balancers, b)
	}
	s.pass(time.Second)
	return s
}

func (s *site) fail(format string, args ...any) {
	s.Helper()
	s.Fatalf("%s\nafter\n%s", fmt.Sprintf(format, args...), strings.Join(s.log, "\n"))
}

func (b *balancer) home() string { return b.store.path }

func (b *balancer) draft(name string) string {
	data, _ := os.ReadFile(b.in(name))
	return string(data)
}

func (b *balancer) start() {
	cfg, err := config.LoadForStart(b.home(), accepted.Saved, config.Overrides{Name: b.name})
	l, errLedger := b.read()
	if err != nil || errLedger != nil {
		b.site.fail("%s does not start: %v, %v", b.name, err, errLedger)
	}
	was := b.inEffect
	b.inEffect, b.node = cfg.Bundle(), rollout.NewNode(b.name, b, l)
	if text := string(b.inEffect.Text); text == b.refused && text != string(was.Text) && l.Want == nil {
		b.site.fail("%s starts with a refused edit", b.name)
	}
}

// tick lets a crash strike before a change to the disk.
func (b *balancer) tick() {
	if b.site.crashes && b.site.rand.IntN(40) == 0 {
		b.site.log = append(b.site.log, "  "+b.name+" crashes")
		panic(crash{})
	}
}

// do runs f on the balancer, which starts again if it crashes meanwhile.
func (b *balancer) do(f func()) (err error) {
	defer func() {
		if r := recover(); r == (crash{}) {
			b.start()
			err = errors.New("no answer")
		} else if r != nil {
			panic(r)
		}
	}()
	f()
	return nil
}

// A balancer is a rollout.Host.

func (b *balancer) Now() time.Time               { return b.site.now }
func (b *balancer) InEffect() string             { return b.inEffect.Sum() }
func (b *balancer) Publish(rollout.State)        {}
func (b *balancer) Record(rollout.Event)         {}
func (b *balancer) Hurry()                       {}
func (b *balancer) Restart(bool) error           { return errors.ErrUnsupported }
func (b *balancer) ReloadLive() error            { return errors.ErrUnsupported }
func (b *balancer) OnlyKeysDiffer(string) bool   { return false }
func (b *balancer) Save(l *rollout.Ledger) error { b.tick(); return b.store.Save(l) }

func (b *balancer) Accept(w rollout.Want, failure string) error {
	b.tick()
	return b.store.Accept(w, failure)
}

func (b *balancer) Adopt() error {
	b.tick()
	bundle, _ := json.Marshal(b.inEffect)
	return b.adopt(bundle)
}

func (b *balancer) UpdateDraft() error {
	b.tick()
	_, err := b.store.updateDraft()
	return err
}

func (b *balancer) Reload() error {
	b.tick()
	cfg, err := config.LoadView(b.home(), accepted.Only)
	if err == nil {
		b.inEffect = cfg.Bundle()
	}
	return err
}

func (b *balancer) Bundle(sum string) ([]byte, error) {
	if sum == b.InEffect() {
		return json.Marshal(b.inEffect)
	}
	data, _, err := b.files(sum)
	return data, err
}

func (b *balancer) Compare(string, []byte) (rollout.Report, error) { return rollout.Report{}, nil }
func (b *balancer) Check([]byte) (rollout.Report, error)           { return rollout.Report{}, nil }

func (b *balancer) WithKeys(bundle []byte, _ bool) ([]byte, string, error) {
	files, err := decodeBundle(bundle)
	return bundle, files.Sum(), err
}

func (b *balancer) CatchUp(bundle, _ []byte, _ []string) ([]byte, bool, error) {
	return bundle, false, nil
}

func (b *balancer) Health() rollout.Health {
	h := rollout.Health{Ready: true, Active: b.name == "lb1"}
	for _, number := range numbersIn(b.inEffect) {
		if strings.HasPrefix(number, ":6") {
			h.Faults = append(h.Faults, number+" is broken")
		}
	}
	return h
}

func (b *balancer) Ask(q rollout.Request) (all []rollout.Response) {
	for _, peer := range b.site.balancers {
		if peer == b {
			continue
		}
		if a, err := b.site.Call(peer.name, q); err == nil && a.Error == "" {
			all = append(all, a)
		}
	}
	return all
}

// The site is a rollout.Cluster.

func (s *site) Now() time.Time { return s.now }
func (s *site) Say(string)     {}
func (s *site) Note(string)    {}

func (s *site) Sleep(time.Duration) error {
	s.pass(3 * time.Second)
	return nil
}

func (s *site) Call(node string, q rollout.Request) (a rollout.Response, err error) {
	b := s.balancers[slices.IndexFunc(s.balancers, func(b *balancer) bool { return b.name == node })]
	err = b.do(func() { a = b.node.Handle(q) })
	return a, err
}

func (s *site) pass(d time.Duration) {
	s.now = s.now.Add(d)
	for _, b := range s.balancers {
		b.do(func() { b.node.Step() })
	}
}

// save is the operator's edit of a file.
func (b *balancer) save(name, text string) {
	b.write(b.in(name), text)
	b.saved[name] = text
}

// command runs a command on the balancer, with crashes, and lets the site come to rest.
func (b *balancer) command(f func(*rollout.Coordinator, Review, rollout.Order) (rollout.Result, error)) (changed bool, err error) {
	s := b.site
	c := &rollout.Coordinator{Cluster: s, Self: b.name, Nodes: []string{"lb1", "lb2"}}
	order := rollout.Order{ID: fmt.Sprint(s.number), User: "operator of " + b.name}
	s.crashes = s.rand.IntN(3) == 0
	r, err := f(c, Review{Home: b.home(), Node: b.name, User: order.User, Files: c.Files, Note: s.Note}, order)
	s.crashes = false
	for range 3 {
		s.pass(time.Minute)
	}
	s.log = append(s.log, fmt.Sprintf("  %s%.150v", r.Message, err))
	return r.Changed && err == nil, err
}

func (b *balancer) newest() *config.Bundle {
	l, _ := b.read()
	_, files, err := b.files(l.Line.Head().Sum)
	if err != nil {
		return new(config.Bundle)
	}
	return files
}

func (b *balancer) apply(confirm time.Duration) {
	draft, _, err := config.Collect(b.home(), b.home())
	if err != nil {
		return
	}
	before := b.newest()
	changed, err := b.command(func(c *rollout.Coordinator, r Review, o rollout.Order) (rollout.Result, error) {
		o.Bundle, _ = json.Marshal(draft)
		o.Sum, o.File, o.Confirm, o.Review = draft.Sum(), b.home(), confirm, r.Stale(b.home(), false)
		return c.Apply(o)
	})
	if _, unhealthy := errors.AsType[*rollout.UnhealthyError](err); unhealthy {
		b.refused = string(draft.Text)
	}
	if !changed || confirm > 0 {
		return
	}
	for _, number := range numbersIn(before) {
		if !slices.Contains(numbersIn(draft), number) {
			b.site.fail("the apply has undone %s", number)
		}
	}
	if token := string(before.Files["token"].Data); token != string(draft.Files["token"].Data) {
		b.site.withdrawn = append(b.site.withdrawn, token)
	}
}

func (b *balancer) renew() {
	cert := ct.Issue(nil, "www", ct.Valid(-ct.Day, time.Duration(b.site.number+2)*ct.Day))
	b.save("site.pem", ct.PEM(cert))
	b.save("site.key", cert.KeyPEM())
	before, peerIsAlike := b.inEffect, b.site.balancers[0].InEffect() == b.site.balancers[1].InEffect()
	mark := len(b.site.log)
	changed, err := b.command(func(c *rollout.Coordinator, r Review, o rollout.Order) (rollout.Result, error) {
		o.Review = r.Stale("", false)
		return c.Amend(o, &Only{Home: r.Home})
	})
	if len(b.site.log) > mark+1 { // a start after a crash may have loaded an edit
		return
	}
	if peerIsAlike && !changed {
		b.site.fail("the renewal is held up: %v", err)
	}
	for _, each := range b.site.balancers {
		renewed := string(each.inEffect.Files["site.pem"].Data) == ct.PEM(cert)
		if changed && (!renewed || !slices.Equal(numbersIn(each.inEffect), numbersIn(before))) {
			b.site.fail("%s has the certificate: %v, and %v in place of %v", each.name, renewed, numbersIn(each.inEffect), numbersIn(before))
		}
	}
}

func (b *balancer) rollBack() {
	l, _ := b.read()
	number, token := b.site.rand.IntN(len(l.Line.Versions)+1), string(b.inEffect.Files["token"].Data)
	changed, _ := b.command(func(c *rollout.Coordinator, r Review, o rollout.Order) (rollout.Result, error) {
		o.Restore = r.Restore(Older{})
		return c.Rollback(number, o)
	})
	if now := string(b.newest().Files["token"].Data); changed && now != token && slices.Contains(b.site.withdrawn, now) {
		b.site.fail("a withdrawn token works again")
	}
}

// discard takes the operator's edits back, as the status advises.
func (b *balancer) discard() {
	for _, e := range b.record().Entries() {
		data, _ := os.ReadFile(e.Copy)
		b.write(e.Path, string(data))
	}
	clear(b.saved)
}

// checkNothingIsLost looks for the operator's last edits: in their files, beside them, or in the history.
func (b *balancer) checkNothingIsLost() {
	l, _ := b.read()
	for name, text := range b.saved {
		inHistory := func(v rollout.Version) bool { return b.digests(v.Sum)[b.in(name)] == accepted.Digest([]byte(text)) }
		switch {
		case b.draft(name) == text:
		case b.draft(name+accepted.KeptSuffix) == text || slices.ContainsFunc(l.Line.Versions, inHistory):
			delete(b.saved, name)
		default:
			b.site.fail("the edit of %s on %s is lost", name, b.name)
		}
	}
}

func TestDrawnEditsAppliesRenewalsRollbacksAndCrashes(t *testing.T) {
	frontend := func(port int) string { return fmt.Sprintf("[[frontend]]\nlisten = ':%d'\npool = 'web'\n", port) }
	add := func(b *balancer, name, text string) { b.save(name, b.draft(name)+text) }
	actions := []struct {
		name   string
		weight int
		do     func(b *balancer, n int)
	}{
		{"edit", 4, func(b *balancer, n int) { add(b, "tandem.toml", frontend(5000+n)) }},
		{"break", 1, func(b *balancer, n int) { add(b, "tandem.toml", frontend(6000+n)) }},
		{"typo", 1, func(b *balancer, _ int) { add(b, "tandem.toml", "retires = 1\n") }},
		{"deny", 2, func(b *balancer, n int) { add(b, "denied.txt", fmt.Sprintf("10.0.%d.1\n", n)) }},
		{"replace the token", 1, func(b *balancer, n int) { b.save("token", fmt.Sprintf("%042dA=\n", n)) }},
		{"discard", 2, func(b *balancer, _ int) { b.discard() }},
		{"apply", 6, func(b *balancer, _ int) { b.apply(0) }},
		{"apply without confirming", 1, func(b *balancer, _ int) { b.apply(time.Minute) }},
		{"renew", 2, func(b *balancer, _ int) { b.renew() }},
		{"roll back", 2, func(b *balancer, _ int) { b.rollBack() }},
		{"reboot", 2, func(b *balancer, _ int) { b.start(); b.site.pass(time.Second) }},
	}
	var urn []int
	for i, a := range actions {
		urn = append(urn, slices.Repeat([]int{i}, a.weight)...)
	}
	seeds, _ := strconv.Atoi(os.Getenv("TANDEM_SCHEDULES"))
	for seed := range uint64(max(seeds, 12)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			s := newSite(t, seed)
			for s.number = range 25 {
				b, a := s.balancers[s.rand.IntN(2)], actions[urn[s.rand.IntN(len(urn))]]
				s.log = append(s.log, fmt.Sprint(s.number, " ", b.name, ": ", a.name))
				a.do(b, s.number)
				for _, each := range s.balancers {
					each.checkNothingIsLost()
				}
			}
		})
	}
}
