package processes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// eventful is the configuration of a balancer with hooks, whose programs write into a folder.
const eventful = rig.OnePool + `
[[hook]]
name = "tell"
events = ["active", "member-join", "backend-up", "user"]
command = ["/bin/sh", "-c", "cat >> %[1]s/$TANDEM_EVENT"]
[[hook]]
name = "look"
events = ["active"]
command = ["/bin/sh", "-c", "cd %[1]s; cat /proc/$$/status > rights; env > env; ls /proc/self/fd > fd; echo all > looked"]
[[hook]]
name = "serf"
events = ["member-join"]
format = "serf"
command = ["/bin/sh", "-c", "cat >> %[1]s/serf; echo $SERF_EVENT $SERF_SELF_NAME $SERF_SELF_ROLE > %[1]s/serf-env"]
[[hook]]
name = "broken"
events = ["active"]
command = ["/bin/sh", "-c", "echo cannot; exit 9"]
[[template]]
source = "%[1]s/pool.tmpl"
target = "%[1]s/pool.txt"
check = ["/usr/bin/test", "-s", "{file}"]
reload = ["/bin/sh", "-c", "echo again >> %[1]s/reloads"]
quiescence = "100ms"
`

func TestHooksAndTemplatesFollowEventsWithoutAnyRight(t *testing.T) {
	rig.Tagged(t, rig.Short)
	s := rig.NewSite(t)
	dir := rig.OpenDir(t)
	source := filepath.Join(dir, "pool.tmpl")
	if err := os.WriteFile(source, []byte(`for {{ .Node }}:{{ range (.Pool "web").Up }} {{ .Name }} {{ hostport .Host .Port }}{{ end }}`), 0o644); err != nil {
		t.Fatal(err)
	}
	s.Configured("lb1", fmt.Sprintf(eventful, dir))
	s.StartAppJoining("192.168.42.11", "web1")
	s.UntilServedBy("web1")
	if out, err := s.Tandem("lb1", "event", "deploy", "v1"); err != nil {
		t.Fatal(out, err)
	}
	read := func(name string) string {
		b, _ := os.ReadFile(filepath.Join(dir, name))
		return string(b)
	}
	for name, want := range map[string]string{
		"active": `"active":true,"group":"default","vips":["192.168.42.42"],"from":"backup"`, "member-join": `"name":"web1-3000","role":"agent"`,
		"backend-up": `"pool":"web","backend":"web1-3000","address":"192.168.42.21:3000"`, "user": `"name":"deploy","payload":"djE="`,
		"serf": "web1-3000\t192.168.42.21\tweb\tpool=web", "serf-env": "member-join lb1 lb\n", "looked": "all",
	} {
		s.Until("the hook has been told: "+name, func() (bool, string) { return strings.Contains(read(name), want), read(name) })
	}
	const rendered = "for lb1: web1-3000 192.168.42.21:3000"
	s.Until("the template's target names the backend", func() (bool, string) {
		return read("pool.txt") == rendered && strings.Contains(read("reloads"), "again"), read("pool.txt")
	})
	if out, err := s.Tandem("lb1", "template", "render", source); err != nil || out != rendered {
		t.Errorf("tandem template render prints %q, %v", out, err)
	}
	status := map[string]string{}
	for line := range strings.Lines(read("rights")) {
		k, v, _ := strings.Cut(line, ":")
		status[k] = strings.TrimSpace(v)
	}
	for _, set := range []string{"CapInh", "CapPrm", "CapEff", "CapAmb"} {
		if strings.Trim(status[set], "0") != "" {
			t.Errorf("%s of a hook is %s, want none", set, status[set])
		}
	}
	if status["NoNewPrivs"] != "1" {
		t.Error("a hook could gain rights")
	}
	if rig.SecondUser(t) && (strings.HasPrefix(status["Uid"], "0\t") || status["Uid"] == rig.ProcStatus(t, fmt.Sprintf("/proc/%d/status", s.Process("lb1", "control")))["Uid"]) {
		t.Errorf("a hook runs as %s, which is not a user of its own", status["Uid"])
	}
	if fds := strings.Fields(read("fd")); len(fds) != 4 { // the last descriptor is that of ls
		t.Errorf("a hook has the descriptors %v", fds)
	}
	for line := range strings.SplitSeq(strings.TrimSpace(read("env")), "\n") {
		if name, _, _ := strings.Cut(line, "="); !strings.HasPrefix(name, "TANDEM_") && name != "PATH" && name != "PWD" && name != "SHLVL" && name != "_" && name != "OLDPWD" {
			t.Errorf("a hook inherits %s", line)
		}
	}
	s.Until("status counts what failed", func() (bool, string) {
		var st struct {
			Hooks []struct {
				Name         string
				Runs, Failed int
				LastErr      string `json:"last_error"`
			}
			Processes []struct {
				Name  string
				Ready bool
			}
			Templates []struct{ Changed, Failed int }
		}
		err := s.GetJSON("lb1", "/v1/status", &st)
		if err != nil || len(st.Hooks) != 4 || len(st.Processes) != 4 || st.Processes[3].Name != "runner" || !st.Processes[3].Ready ||
			len(st.Templates) != 1 || st.Templates[0].Changed == 0 || st.Templates[0].Failed != 0 {
			return false, fmt.Sprintf("%v %+v", err, st)
		}
		return st.Hooks[0].Runs >= 4 && st.Hooks[0].Failed == 0 && st.Hooks[3].Failed == 1 && st.Hooks[3].LastErr == "exit status 9", fmt.Sprintf("%+v", st)
	})
	if log := s.Logs["lb1"].String(); !strings.Contains(log, "hook failed") || !strings.Contains(log, "output=cannot") {
		t.Error("the log does not say what a hook said that failed")
	}
}

// Each hook writes its events to a file. The first version of the hook hold then waits for a file called go.
const (
	liveBase = rig.OnePool + `
`
	liveBefore = `
[[hook]]
name = "before"
events = ["member-join"]
command = ["/bin/sh", "-c", "cat >> %[1]s/before"]
[[hook]]
name = "hold"
events = ["user"]
command = ["/bin/sh", "-c", "cat >> %[1]s/held; while ! test -e %[1]s/go; do sleep 0.02; done; echo old >> %[1]s/ended"]
[[template]]
source = "%[1]s/stays.tmpl"
target = "%[1]s/stays.txt"
quiescence = "50ms"
[[template]]
source = "%[1]s/goes.tmpl"
target = "%[1]s/goes.txt"
quiescence = "50ms"
`
	liveAfter = `
[pool.api]
backends = ["192.168.42.29:3000"]
[[hook]]
name = "hold"
events = ["user"]
command = ["/bin/sh", "-c", "cat >> %[1]s/held; echo new >> %[1]s/ended"]
[[hook]]
name = "after"
user = "root"
events = ["member-join"]
command = ["/bin/sh", "-c", "cat >> %[1]s/after"]
[[template]]
source = "%[1]s/stays.tmpl"
target = "%[1]s/stays.txt"
check = ["/bin/grep", "-q", "names", "{file}"]
quiescence = "50ms"
[[template]]
source = "%[1]s/fresh.tmpl"
target = "%[1]s/fresh.txt"
quiescence = "50ms"
`
)

func TestAReloadChangesHooksAndTemplatesAllOrNothing(t *testing.T) {
	s := rig.NewSite(t)
	dir := rig.OpenDir(t)
	in := func(name string) string { return filepath.Join(dir, name) }
	put := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(in(name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	reads := func(name string) string {
		b, _ := os.ReadFile(in(name))
		return string(b)
	}
	says := func(name, want string) {
		t.Helper()
		s.Until(name+" says "+want, func() (bool, string) { return strings.Contains(reads(name), want), reads(name) })
	}
	const names = `{{ range (.Pool "web").Up }} {{ .Name }}{{ end }}`
	put("stays.tmpl", "up:"+names)
	put("goes.tmpl", "up:"+names)
	file := filepath.Join(t.TempDir(), "tandem.toml")
	rig.Write(t, file, fmt.Sprintf(liveBase+liveBefore, dir))
	s.Start("lb1", "lb", "--config", file)
	s.StartAppJoining("192.168.42.11", "web1")
	s.UntilServedBy("web1")
	says("before", "web1-3000")
	says("stays.txt", "up: web1-3000")
	says("goes.txt", "up: web1-3000")
	keeper, runner := s.Process("lb1", "keeper"), s.Process("lb1", "runner")

	// A program runs, and an event waits for it, when the whole configuration changes.
	for n, payload := range []string{"first", "second"} {
		if out, err := s.Tandem("lb1", "event", "deploy", payload); err != nil {
			t.Fatal(out, err)
		}
		if n == 0 {
			says("held", "deploy")
		}
	}
	s.Until("the second event waits", func() (bool, string) {
		h, err := hooksOf(s, "lb1")
		return err == nil && h["hold"].Waiting == 1 && h["hold"].Running == 1, fmt.Sprint(h, err)
	})

	// One wrong template makes the balancer refuse the whole reload.
	after := fmt.Sprintf(liveBase+liveAfter, dir)
	put("fresh.tmpl", "line\n{{ range }}")
	rig.Write(t, file, after)
	s.Refused("lb1", in("fresh.tmpl")+":2:")
	put("fresh.tmpl", `fresh:{{ len (.Pool "api").Backends }}`+names) // this pool comes with the same reload
	s.Refused("lb1", "the check refuses the new file")
	put("stays.tmpl", "names:"+names)
	rig.Write(t, file, strings.Replace(after, `"root"`, `"nobody-of-that-name"`, 1))
	s.Refused("lb1", "hook after: user: unknown user nobody-of-that-name")
	if reads("fresh.txt") != "" || !strings.HasPrefix(reads("stays.txt"), "up:") {
		t.Errorf("a refused reload has written %q and %q", reads("fresh.txt"), reads("stays.txt"))
	}
	if out, err := s.Tandem("lb1", "template", "data"); err != nil || strings.Contains(out, `"api"`) {
		t.Errorf("a refused reload is seen by templates: %q, %v", out, err)
	}
	h, err := hooksOf(s, "lb1")
	if _, there := h["before"]; err != nil || !there || len(h) != 2 || s.Process("lb1", "runner") != runner {
		t.Errorf("a refused reload has changed the hooks: %v, %v", h, err)
	}

	rig.Write(t, file, after)
	out, err := s.Tandem("lb1", "reload", "--dry-run")
	for _, line := range []string{
		"- hook.before\n", "+ hook.after\n", "~ hook.hold.command: ", "+ template." + in("fresh.txt") + "\n", "- template." + in("goes.txt") + "\n",
		"~ template." + in("stays.txt") + ".source: the file holds something else\n", "~ template." + in("stays.txt") + ".check: ",
	} {
		if err != nil || !strings.Contains(out, line) {
			t.Errorf("--dry-run does not say %q: %q, %v", line, out, err)
		}
	}
	if out, err := s.Tandem("lb1", "reload"); err != nil || !strings.Contains(out, "in effect") {
		t.Fatal(out, err)
	}
	says("fresh.txt", "fresh:1 web1-3000")
	says("stays.txt", "names: web1-3000")
	if got := reads("ended"); got != "" {
		t.Errorf("the program that runs has ended with the reload: %q", got)
	}
	put("go", "")
	says("ended", "new\n")
	if got := reads("ended"); got != "old\nnew\n" {
		t.Errorf("of the two events came %q, want the one that ran by the old program, the one that waited by the new", got)
	}
	if got := strings.Count(reads("held"), "deploy"); got != 2 {
		t.Errorf("two events were told %d times", got)
	}

	goes := reads("goes.txt")
	s.StartAppJoining("192.168.42.11", "web2")
	s.UntilServedBy("web1", "web2")
	says("after", "web2-3000")
	says("fresh.txt", "web2-3000")
	says("stays.txt", "web2-3000")
	if strings.Contains(reads("before"), "web2-3000") {
		t.Error("a hook that was removed was run")
	}
	if got := reads("goes.txt"); got != goes {
		t.Errorf("a file whose template was removed has become %q", got)
	}
	if s.Process("lb1", "keeper") != keeper {
		t.Error("the keeper was started anew")
	}

	// A user that has no more programs to run has no process.
	if n := failures(s, "lb1"); n != 0 {
		t.Errorf("templates have failed %d times", n)
	}
	rig.Write(t, file, liveBase)
	if out, err := s.Tandem("lb1", "reload"); err != nil {
		t.Fatal(out, err)
	}
	s.Until("no runner is left", func() (bool, string) {
		left := s.Processes("lb1", "runner")
		return len(left) == 0, fmt.Sprint(left)
	})
	if h, err := hooksOf(s, "lb1"); err != nil || len(h) != 0 {
		t.Errorf("all hooks are removed, and status has %v, %v", h, err)
	}
}

// failures returns how often a balancer's templates have failed.
func failures(s *rig.Site, lb string) (n int) {
	s.T.Helper()
	var st struct{ Templates []struct{ Failed int } }
	if err := s.GetJSON(lb, "/v1/status", &st); err != nil {
		s.T.Fatal(err)
	}
	for _, t := range st.Templates {
		n += t.Failed
	}
	return n
}

type hookCounts struct {
	Name                   string
	Waiting, Running, Runs int
}

func hooksOf(s *rig.Site, lb string) (map[string]hookCounts, error) {
	var st struct{ Hooks []hookCounts }
	if err := s.GetJSON(lb, "/v1/status", &st); err != nil {
		return nil, err
	}
	counts := make(map[string]hookCounts)
	for _, h := range st.Hooks {
		counts[h.Name] = h
	}
	return counts, nil
}
