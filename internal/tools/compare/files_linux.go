package compare

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/tandem-lb/tandem/internal/sys/lazyregexp"
	"github.com/tandem-lb/tandem/internal/tools/importer"
	"github.com/tandem-lb/tandem/internal/tools/importer/draft"
	"github.com/tandem-lb/tandem/internal/tools/importer/haproxy"
)

// files are the copies of both configurations with which the programs run. The copies reach nothing outside the lab:
// Unix sockets and logs are files that the whole system sees.
type files struct {
	dir         string
	sockets     []haproxy.Socket
	authorities *authorities
}

func newFiles(dir string, plan *haproxy.TestPlan) (f files, err error) {
	slices.SortStableFunc(plan.Sockets, func(a, b haproxy.Socket) int { return len(b.New) - len(a.New) }) // one path may begin with another
	f = files{dir: dir, sockets: plan.Sockets}
	f.authorities, err = newAuthorities(dir, plan.Authorities)
	return f, err
}

// socket returns the path of the mock of the n-th server with a Unix socket, for one of the programs.
func (f files) socket(of string) func(n int) string {
	return func(n int) string { return filepath.Join(f.dir, fmt.Sprintf("%s-%d.sock", of, n)) }
}

// ready returns the socket that one of the programs makes when it has started.
func (f files) ready(of string) string { return filepath.Join(f.dir, of+"-ready.sock") }

// writeHAProxy writes the old files, and returns HAProxy's arguments.
func (f files) writeHAProxy(o Options) (args []string, err error) {
	var texts [][]byte
	for _, s := range o.Sources {
		text, is := importer.HAProxyText(s)
		if is && o.adapt != nil {
			text = o.adapt(text)
		}
		if is {
			texts = append(texts, f.authorities.rewriteHAProxy(unprivileged(text)))
		}
	}
	for i, one := range f.sockets {
		line, found := regexp.MustCompile(`(?m)^(\s*server\s+\S+\s+)["']?(?:unix@)?`+regexp.QuoteMeta(one.Old)+`["']?(\s|$)`), 0
		for j, text := range texts {
			found += len(line.FindAllIndex(text, -1))
			texts[j] = line.ReplaceAll(text, []byte("${1}"+f.socket("old")(i)+"${2}"))
		}
		if found < len(one.Sections) {
			return nil, fmt.Errorf("the real socket %s must not get test requests: write its path without variables in each server line", one.Old)
		}
	}
	texts = append(texts, fmt.Appendf(nil, "global\n max-spread-checks 50\n maxconn 500\nfrontend tandem-compare\n bind unix@%s\n", f.ready("old")))
	args = []string{"-db"}
	for i, text := range texts {
		name := filepath.Join(f.dir, fmt.Sprintf("old-%d.cfg", i))
		text = socketBind().ReplaceAll(text, fmt.Appendf(nil, "${1}abns@${2}")) // such a socket belongs to the lab's network
		if i == len(texts)-1 {
			text = texts[i]
		}
		if err := os.WriteFile(name, text, 0o600); err != nil {
			return nil, err
		}
		args = append(args, "-f", name)
	}
	return args, nil
}

// socketBind matches the beginning of a bind line for a Unix socket.
var socketBind = lazyregexp.New(`(?m)^([ \t]*bind\s+["']?)(?:unix@)?(/)`)

// Parts of Tandem's file that lead outside the lab.
var (
	ownSockets = lazyregexp.New(`(?m)^socket(_group)? = .*$`)
	accessLog  = lazyregexp.New(`(?m)^\[access_log\]\n(?:[^\[\n].*\n|\n)*`)
)

// writeTandem writes the new file, and returns its name.
func (f files) writeTandem(text string) (name string, err error) {
	text = accessLog().ReplaceAllString(ownSockets().ReplaceAllString(text+"\n", ""), "")
	for i, one := range f.sockets {
		text = strings.ReplaceAll(text, "unix:"+one.New, "unix:"+f.socket("new")(i))
	}
	const control = "[control]\n"
	if !strings.Contains(text, control) {
		text += "\n" + control
	}
	text = strings.Replace(text, control, control+fmt.Sprintf("socket = %q\n", f.ready("new")), 1)
	if err := draft.WriteTrialKeys(f.dir); err != nil {
		return "", err
	}
	name = filepath.Join(f.dir, "tandem.toml")
	return name, os.WriteFile(name, []byte(f.authorities.rewriteTandem(text)), 0o600)
}

// privilegedLines are lines of HAProxy's global section that need rights, or a place outside the lab.
var privilegedLines = []string{
	"daemon", "user", "group", "uid", "gid", "chroot", "pidfile", "stats", "master-worker", "cpu-map", "log-send-hostname", "maxconn", "ulimit-n", "ssl-dh-param-file",
	"strict-limits", "zero-warning", "default-path", "server-state-file",
}

// unprivileged empties these lines, and those for logs and programs. It does not remove them, so that the line numbers in
// messages stay right.
func unprivileged(data []byte) []byte {
	var out [][]byte
	section := ""
	for line := range bytes.Lines(data) {
		if words := strings.Fields(string(line)); len(words) > 0 {
			if haproxy.BeginsSection(words[0]) {
				section = words[0]
			}
			if section == "program" || words[0] == "log" || section == "global" && slices.Contains(privilegedLines, words[0]) {
				line = []byte("\n")
			}
		}
		out = append(out, line)
	}
	return append(bytes.Join(out, nil), '\n') // HAProxy refuses a file whose last line does not end
}
