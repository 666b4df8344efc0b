package keepalived

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/sys/phrase"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/report"
)

// Track scripts, interfaces and processes of keepalived become tracks of the VIP groups that use them.

// Whole seconds and fractions of a second, in keepalived's form.
var (
	seconds       = lazyregexp.New(`^[0-9]{1,6}(\.[0-9]{1,6})?$`)
	interfaceName = lazyregexp.New(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}$`)
	processName   = lazyregexp.New(`^[A-Za-z0-9_.:/-]{1,64}$`)
)

// signalNothing matches a command that checks whether a process lives, as most scripts do.
var signalNothing = lazyregexp.New(`^(?:(?:/\S*/)?sudo )?(?:/\S*/)?(killall|pkill) ((?:-[qxf] )*)-0 ((?:-[qxf] )*)([A-Za-z0-9_./-]+)$`)

// Programs that fail in a track, since it has no capabilities, and sees only a part of the files.
var (
	signals = lazyregexp.New(`(?m)^[^#\n]*\b(?:kill|killall|pkill)\b[^\n|;&]* -0\b`)
	sudo    = lazyregexp.New(`(?m)^[^#\n]*\bsudo\b`)
	ping    = lazyregexp.New(`(?m)^[^#\n]*\bping6? `)
	capable = lazyregexp.New(`(?m)^[^#\n]*\b(nft|ip6?tables|ipvsadm|ipset|conntrack|arping|su|runuser) `)
	homes   = lazyregexp.New(`(?m)^(?:[^#\n]*[\s="'])?(?:/root|/home|/tmp|~|\$HOME)/`)
)

// checkedProcess returns a command that finds the same processes without a signal; nil if the command does something else.
func checkedProcess(command string) []string {
	m := signalNothing().FindStringSubmatch(command)
	switch {
	case m == nil:
		return nil
	case m[1] == "killall":
		return []string{"/usr/bin/pgrep", "-x", processIn(m[4])}
	}
	found := []string{"/usr/bin/pgrep"}
	for _, option := range []string{"-x", "-f"} {
		if strings.Contains(m[2]+m[3], option) {
			found = append(found, option)
		}
	}
	return append(found, m[4])
}

// processIn returns the name under which the kernel knows a program's process: without directory, at most 15 bytes.
func processIn(program string) string {
	name := program[strings.LastIndex(program, "/")+1:]
	return name[:min(len(name), 15)]
}

// lacks says why a program would fail in a track, although it works as root.
func lacks(program string) (why string) {
	if signals().MatchString(program) {
		why += "; it may send no signal to other users' processes, not even 0, and pgrep needs none"
	}
	if sudo().MatchString(program) {
		why += "; sudo does not work there"
	}
	if ping().MatchString(program) {
		why += "; ping works there only if net.ipv4.ping_group_range allows it"
	}
	if m := capable().FindStringSubmatch(program); m != nil {
		why += "; " + m[1] + " fails there, since it needs a capability"
	}
	if homes().MatchString(program) {
		why += "; under systemd it does not see the files in /root, /home and /tmp, so move them"
	}
	return why
}

// What a program may do that has another effect without keepalived.
var (
	endsKeepalived = lazyregexp.New(`(?im)^(?:[^#\n]|\S#)*(?:` +
		`\b(?:(?:systemctl|supervisorctl|docker|monit)\b[^\n;&|]*(?:stop|restart|--now)|killall|pkill)\b[^\n;&|]*\bkeepalived(?:\.service|\.pid)?(?:[^\w/.-]|$)` +
		`|\bkill\b[^\n;&]*\bkeepalived\b` +
		`|(?:service\s+|\.d/)keepalived\s+(?:stop|restart)\b` +
		`|\bkeepalived\b[^\n;&]*\bxargs\b[^\n;&]*\bkill\b)`)
	nullSignal  = lazyregexp.New(`\b(?:kill|killall|pkill) +(?:-[a-z] +)*-0\b`)
	looksForVIP = lazyregexp.New(`(?m)^[^#\n]*\b(?:ip +(?:-\S+ +)*a(?:dd?r?|ddress)?|ifconfig|hostname +-I)\b[^\n]*\| *\S*grep\b`)
)

// stopsKeepalived is said of such a program. The import fails for it.
const stopsKeepalived = "it stops keepalived, which no longer moves the VIP: let the program of a track end with exit 1 instead"

// withChanges adds to the note of a line what must change in its program. What fails the import comes first.
func (b *builder) withChanges(at report.Position, note, program string) string {
	if endsKeepalived().MatchString(nullSignal().ReplaceAllString(program, "")) {
		b.MarkUnserved(at)
		note = stopsKeepalived + ". Apart from that: " + note
	}
	if looksForVIP().MatchString(program) {
		note += "; if it looks for the VIP on an interface, it finds it on both hosts during a drain: " +
			`ask tandem status --json | jq -e '.groups[0].state == "active"'`
	}
	return note
}

// asksForPrimary matches the usual questions to Patroni, PostgreSQL and Redis.
var asksForPrimary = lazyregexp.New(`(?m)^[^#\n]*(?::[0-9]+/(?:primary|master|leader|read-write)\b|pg_is_in_recovery|role:master)`)

// signalPID matches the same check with a file that contains the process's ID.
var signalPID = lazyregexp.New("(?:/\\S*/)?kill -0 (`cat [^`]+`|\\$\\(cat [^)]+\\))")

const (
	ownProxy   = "the keeper watches the proxy itself, and hands over when it hangs or ends; there is no HAProxy any more"
	asHook     = "as the user tandem-hook, without rights"
	unfitTrack = "255" // like keepalived without a weight: the node must not have the VIP
)

// argv turns a command into a program and its arguments. It uses a shell if the command has no path or uses shell
// syntax.
func argv(words []string) []string {
	text := strings.TrimSpace(strings.Join(words, " "))
	words = strings.Fields(text)
	shell, quoted := len(words) > 0 && !strings.HasPrefix(words[0], "/"), slices.Clone(words)
	plain := !strings.ContainsAny(text, "$`\\\"'")
	for i, word := range words {
		switch {
		case !strings.ContainsAny(word, shellSigns):
		case strings.Contains(word, "://") && plain && !strings.ContainsAny(word, "|;<>"):
			quoted[i] = "'" + word + "'" // it has the & and ? of a URL
			text = strings.Join(quoted, " ")
		default:
			shell = true
		}
	}
	if !shell {
		return words
	}
	return []string{"/bin/sh", "-c", text}
}

// shellSigns mean something to a shell.
const shellSigns = "|&;<>()$`\\\"'*?[~"

// watched are the scripts and processes of a file, and the tracks that they have become.
type watched struct {
	definitions map[subject]*statement
	programs    map[subject]*draft.Block // what all tracks of a subject have in common; nil: it is left out
	tracks      map[variant]string       // their names
}

// subject is what a track looks at.
type subject struct {
	list string // the word with which instances refer to it, such as track_script
	name string
}

// variant is a subject as some instances use it. Each variant needs a track.
type variant struct {
	subject
	weight  string
	reverse bool
}

// use is what a line says about a subject.
type use struct {
	from    report.Position
	weight  int // 0: a failure is a fault
	reverse bool
}

// watches collects everything that instances may refer to.
func watches(all []*statement) *watched {
	w := &watched{map[subject]*statement{}, map[subject]*draft.Block{}, map[variant]string{}}
	lists := map[string]string{"vrrp_script": "track_script", "vrrp_track_process": "track_process"}
	for _, s := range all {
		if list := lists[s.words[0]]; list != "" && s.arg(1) != "" {
			w.definitions[subject{list, s.arg(1)}] = s
		}
	}
	return w
}

// strict reports whether an instance or a sync group has a track without a weight.
func (w *watched) strict(s *statement) bool {
	for _, list := range s.body {
		for _, c := range list.body {
			def := w.definitions[subject{list.words[0], c.words[0]}]
			if (def != nil || list.words[0] == "track_interface") && useOf(c, def).weight == 0 {
				return true
			}
		}
	}
	return false
}

// unused reports the scripts that have not become tracks.
func (k *keepalivedImport) unused() {
	for what, s := range k.watched.definitions {
		if _, used := k.watched.programs[what]; !used {
			k.skipNeedless(s, "it counts for no VIP")
		}
	}
}

// useOf reads a line that names a subject. It overrules the weight in the definition, which may be nil.
func useOf(line, def *statement) use {
	u, words := use{from: line.Position}, line.words[1:]
	if def != nil && def.child("weight") != nil {
		words = slices.Concat(def.child("weight").words, words)
	}
	for i, word := range words {
		switch word {
		case "reverse":
			u.reverse = true
		case "noreverse", "no_reverse":
			u.reverse = false
		case "weight":
			if i+1 < len(words) {
				u.weight, _ = strconv.Atoi(words[i+1])
			}
		}
	}
	return u
}

// failsEverywhere is said of a track without a weight.
const failsEverywhere = "; if it fails on all balancers, the active one keeps the VIP, which keepalived gives up"

// differs says how a failure differs from keepalived's.
func (u use) differs(in scope) string {
	if u.weight == 0 {
		return failsEverywhere
	}
	if in.stays {
		return "; with nopreempt its failure does not move the VIP, as in keepalived; a weight of 64 or more would"
	}
	return "; when it fails, the VIP goes to a peer on which fewer tracks fail, whatever the priorities and weights are: after about 3 s without a frontend, else after 10 s" +
		"; if it fails on all balancers, one of them still has the VIP"
}

// track imports the contents of a track_script or track_process.
func (k *keepalivedImport) track(s *statement, in scope) {
	k.Record(s.Position, report.Taken, "")
	seen := map[string]bool{}
	for _, c := range s.body {
		what := subject{s.words[0], c.words[0]}
		def := k.watched.definitions[what]
		u := useOf(c, def)
		switch {
		case def == nil:
			k.skipNeedless(c, "there is no script or process of that name")
		case seen[what.name]:
			k.skipNeedless(c, "an earlier line names it, and keepalived ignores this one")
		case u.weight != 0 && in.ignoresWeights != "":
			k.skipNeedless(c, "keepalived ignores a track with a weight "+in.ignoresWeights)
		case k.countsForNothing(in):
			k.skipNeedless(c, noAddress)
		case k.program(what, def) == nil:
			_, why := k.LastResult(def.Position)
			k.skipWith(c, k.LossOf(def.Position), why)
		default:
			name := k.trackOf(what, k.program(what, def), u, in)
			k.Record(c.Position, report.Changed, "track."+name+phrase.Either(u.reverse, " fails while the program succeeds", "")+u.differs(in))
		}
		seen[what.name] = true
	}
}

const noAddress = "its instance has no address for which it could count"

// countsForNothing reports whether a track would have no groups, and so count for those of other instances. In a file
// without any address, such as a template, tracks are kept for the VIPs that are added later.
func (k *keepalivedImport) countsForNothing(in scope) bool {
	return len(in.groups) == 0 && len(k.vips) > 0
}

// program imports the definition of a script or process, once. It returns nil if that is left out.
func (k *keepalivedImport) program(what subject, def *statement) *draft.Block {
	t, known := k.watched.programs[what]
	switch {
	case known:
	case what.list == "track_script":
		t = k.script(def)
	default:
		t = k.process(def)
	}
	k.watched.programs[what] = t
	return t
}

// trackOf makes a program count for the groups of a scope, and returns the name of its track.
func (k *keepalivedImport) trackOf(what subject, program *draft.Block, u use, in scope) string {
	v := variant{what, trackWeight(u.weight, in.stays), u.reverse}
	name := k.watched.tracks[v]
	if name == "" {
		first := cmp.Or(draft.Label(what.name), "track")
		name = first
		for n := 2; k.Has(trackHead(name)); n++ {
			name = first[:min(len(first), 56)] + "-" + strconv.Itoa(n)
		}
		k.watched.tracks[v] = name
		t := k.Add(trackHead(name), u.from)
		t.Lines = slices.Clone(program.Lines)
		t.Set("weight", v.weight, u.from)
		if u.reverse {
			reverse(t)
		}
	}
	t := k.Table(trackHead(name), u.from)
	for _, group := range in.groups {
		t.Append("groups", draft.Quote(group), u.from)
		t.List("groups", u.from).Required = true // without it the track would count for all groups
	}
	return name
}

// reverse makes a track fail while its program succeeds.
func reverse(t *draft.Block) {
	for i := range t.Lines {
		switch l := &t.Lines[i]; l.Key {
		case "command":
			l.Value = `["/bin/sh", "-c", "! \"$@\"", "sh", ` + strings.TrimPrefix(l.Value, "[")
		case "one_host":
			l.Value = "false"
		case "rise":
			l.Key = "fall"
		case "fall":
			l.Key = "rise"
		}
	}
}

func trackHead(name string) string { return "[track." + draft.TableKey(name) + "]" }

// movesTrack is the smallest weight with which a failure moves the VIP to a healthy peer: a quarter of the fitness.
const movesTrack = 64

// trackWeight returns how much a failure reduces the fitness, which is 255 at most. keepalived subtracts a weight from
// a priority. People choose it so that the peer's priority is higher then, as 110 - 20 is below 100. The peer's
// priority is in another file. So each weight becomes large enough to move the VIP. 0 means that the node must not be
// master. With nopreempt (stays) no priority moves the VIP, so the weight only makes the node the worse backup.
func trackWeight(n int, stays bool) string {
	switch {
	case n == 0:
		return unfitTrack
	case stays:
		return "1"
	}
	return strconv.Itoa(min(max(n, -n, movesTrack), 253))
}

// programOf reads the script that a command runs. Binary files, like most in /usr/bin, count as empty.
func (b *builder) programOf(command []string) (file, text string, err error) {
	words := strings.Fields(strings.TrimPrefix(strings.Join(command, " "), "/bin/sh -c "))
	for _, word := range words[:min(2, len(words))] { // the first word may be a shell
		word = strings.Trim(word, `"'`)
		if !strings.HasPrefix(word, "/") {
			continue
		}
		data, err := b.ReadFile(word)
		if err != nil || !bytes.ContainsRune(data, 0) {
			return word, string(data), err
		}
	}
	return "", "", nil
}

// script returns the keys of a track that runs a vrrp_script; nil if it is left out.
func (k *keepalivedImport) script(s *statement) *draft.Block {
	var command []string
	loose := false // its arguments are not in quotes
	if c := s.child("script"); c != nil {
		words := c.words[1:]
		if strings.Contains(c.arg(1), " ") { // the quotes end there, and the rest of the line means nothing
			words = words[:1]
		}
		command, loose = argv(words), len(words) > 1
	}
	text := strings.Join(command, " ")
	if len(command) == 0 {
		k.skip(s, "it names no program")
		return nil
	}
	if strings.ContainsAny(text, "“”„") {
		k.skip(s, "keepalived does not treat these as quotes: it finds no such program, and ignores the script")
		return nil
	}
	file, program, err := k.programOf(command)
	if k.replaced && strings.Contains(text+program, "haproxy") {
		k.skipHAProxyCheck(s, text, file, program)
		return nil
	}
	var own []string
	if c := s.child("user"); c != nil {
		own = c.words[1:]
	}
	user, ran := k.userOf(cmp.Or(file, command[0]), own)
	found := checkedProcess(strings.TrimPrefix(text, "/bin/sh -c "))
	if found != nil { // pgrep needs no rights
		user = config.DefaultUser
		ran = asHook
	}
	if loose {
		ran += "; keepalived runs it without its arguments, since quotes do not hold them together"
	}
	switch {
	case k.replaced && err != nil:
		ran += "; it cannot be read here: if it looks for HAProxy, which does not run any more, remove the track"
	case strings.Contains(text+program, "haproxy"):
		ran += "; it looks for HAProxy: remove the track when Tandem takes its place"
	}
	if found != nil {
		command = found
	} else if errors.Is(err, fs.ErrNotExist) {
		ran += "; this machine does not have " + file + ": keepalived ignores such a script, and here it fails"
	}
	for i, word := range command {
		command[i] = signalPID().ReplaceAllString(word, "test -d /proc/$1")
	}
	text = strings.Join(command, " ") + "\n" + program
	ran += lacks(text)
	if err != nil && found == nil {
		ran += "; make sure that it reports a failure by its exit code, and not by stopping keepalived"
	}
	t := newTrack(command, s.child("script").Position)
	if asksForPrimary().MatchString(text) {
		t.Set("one_host", "true", s.child("script").Position)
		ran += "; it seems to ask for the primary of a database, so one_host = true lets it fail on the other hosts"
	}
	if user != config.DefaultUser {
		t.Set("user", draft.Quote(user), s.child("script").Position)
	}
	if i := s.child("interval"); i != nil && seconds().MatchString(i.arg(1)) { // a run may take as long as the interval
		t.Set("timeout", draft.Quote(trackTime("timeout", i.arg(1))), i.Position)
	}
	k.Record(s.Position, report.Taken, "track."+draft.Label(s.arg(1)))
	for _, c := range s.body {
		v := c.arg(1)
		switch word := c.words[0]; {
		case word == "script" && command[0] == "/bin/sh":
			k.Record(c.Position, report.Changed, k.withChanges(c.Position, "command, by a shell; it runs "+ran, text))
		case word == "script":
			k.Record(c.Position, report.Changed, k.withChanges(c.Position, "command; it runs "+ran, text))
		case (word == "interval" || word == "timeout") && seconds().MatchString(v):
			takes := trackTime(word, v)
			t.Set(word, draft.Quote(takes), c.Position)
			switch longest := trackTime("timeout", v); {
			case takes != v+"s":
				k.Record(c.Position, report.Changed, word+" = "+takes)
			case word == "interval" && s.child("timeout") == nil && longest != takes:
				k.Record(c.Position, report.Changed, "interval; the program may take "+longest)
			default:
				k.Record(c.Position, report.Taken, word)
			}
		case (word == "rise" || word == "fall") && seconds().MatchString(v):
			t.Set(word, v, c.Position)
			k.Record(c.Position, report.Taken, "")
		case word == "weight":
			k.weight(c)
		case word == "user":
			k.Record(c.Position, phrase.Either(user == v, report.Taken, report.Changed), "the track runs as "+user)
		default:
			k.skip(c, "Tandem has no equivalent")
		}
	}
	return t
}

// newTrack returns the keys of a track whose every result counts at once, as in keepalived.
func newTrack(command []string, from report.Position) *draft.Block {
	t := new(draft.Block)
	t.SetRequired("command", draft.QuoteList(command), from)
	t.Set("rise", "1", from)
	t.Set("fall", "1", from)
	return t
}

// trackTime returns an interval or a timeout as a track can have it. keepalived takes 0 as one second.
func trackTime(key, seconds string) string {
	n, err := strconv.ParseFloat(seconds, 64)
	if err != nil || n == 0 {
		return "1s"
	}
	minimum, maximum := 0.1, 3600.0
	if key == "timeout" {
		minimum, maximum = 0.01, 60
	}
	if n < minimum || n > maximum {
		return strconv.FormatFloat(min(max(n, minimum), maximum), 'f', -1, 64) + "s"
	}
	return seconds + "s"
}

func (b *builder) weight(s *statement) {
	n, err := strconv.Atoi(s.arg(1))
	if n == 0 && err == nil {
		b.Record(s.Position, report.Taken, "")
		return
	}
	if err != nil {
		b.Record(s.Position, report.Left, "it is not a number")
		return
	}
	here, there := "fails", "succeeds"
	if slices.Contains(s.words, "reverse") {
		here, there = there, here
	}
	b.Record(s.Position, report.Changed, fmt.Sprintf("weight: while it %s, the VIP goes to a peer on which it %s, whatever the priorities are, unless the instance has nopreempt", here, there))
}

// process returns the keys of a track that looks for the process of a vrrp_track_process; nil if it is left out.
func (b *builder) process(s *statement) *draft.Block {
	p := s.child("process")
	switch {
	case !processName().MatchString(p.arg(1)):
		b.skip(s, "it names no process that pgrep could look for")
		return nil
	case b.replaced && processIn(p.arg(1)) == "haproxy":
		b.skipNeedless(s, ownProxy)
		return nil
	case b.replaced && strings.Contains(p.arg(1), "haproxy"):
		b.skip(s, "this process may end with HAProxy: if it stays, write a [track.NAME] with pgrep")
		return nil
	}
	b.Record(s.Position, report.Taken, "track."+draft.Label(s.arg(1)))
	for _, c := range s.body {
		switch c.words[0] {
		case "process":
			b.Record(c.Position, report.Changed, "pgrep checks for it once a second"+phrase.Either(len(c.words) > 2, ", whatever its arguments are", ""))
		case "weight":
			b.weight(c)
		default:
			b.skip(c, "Tandem has no equivalent")
		}
	}
	return newTrack([]string{"/usr/bin/pgrep", "-x", processIn(p.arg(1))}, p.Position)
}

// trackInterfaces imports track_interface: the carrier of each other interface becomes a track.
func (k *keepalivedImport) trackInterfaces(s *statement, in scope) {
	k.Record(s.Position, report.Taken, "")
	for _, c := range s.body {
		name, u := c.words[0], useOf(c, nil)
		switch {
		case slices.Contains(in.interfaces, name):
			k.Record(c.Position, report.Taken, "the instance's own interface is always watched")
		case !interfaceName().MatchString(name):
			k.skip(c, "it is not an interface")
		case k.countsForNothing(in):
			k.skipNeedless(c, noAddress)
		default:
			k.Record(c.Position, report.Changed, "track."+k.carrier(name, u, in)+" checks once a second that it has "+phrase.Either(u.reverse, "no", "a")+" carrier"+u.differs(in))
		}
	}
}

// carrier makes the carrier of an interface count for a scope. It returns the name of the track; "" if there is none.
func (k *keepalivedImport) carrier(name string, u use, in scope) string {
	if !interfaceName().MatchString(name) || k.countsForNothing(in) {
		return ""
	}
	return k.trackOf(subject{"track_interface", name}, newTrack([]string{"/bin/grep", "-q", "1", "/sys/class/net/" + name + "/carrier"}, u.from), u, in)
}
