package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tandem-lb/tandem/internal/lab"
	"github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/certtest"
)

// siteCounts are the scenarios of the command sites. With "-tls", each site has a certificate.
var siteCounts = []string{"1", "100", "10000", "999-tls"}

// siteSteps are commands and routes of the status port, in the order in which they run. A step that begins with a verb
// and a colon changes the site files first.
var siteSteps = []string{
	"add: apply", "check tandem.toml", "status", "status --verbose", "status --json", "status --health", "backends",
	"members", "top", "timeline", "route http://s0.example.com/", "route http://other.example.com/",
	"drain 127.1.0.1:9000", "why p0", "ready 127.1.0.1:9000", "block 192.0.2.1", "block", "unblock 192.0.2.1",
	"template data", "/", "/events", "/metrics", "/top", "/route?url=http://s0.example.com/", "/admin",
	"reload --dry-run", "edit: apply", "history", "rollback", "remove: apply --force",
}

// measureSites prints what each command and each route of the status port costs with few and with many sites.
func measureSites(ctx context.Context, o options, out, progress io.Writer) error {
	rows := slices.Clone(siteSteps)
	for _, count := range o.scenarios {
		cells, err := runSiteSteps(ctx, count, progress)
		if err != nil {
			return fmt.Errorf("%s sites: %w", count, err)
		}
		for i := range rows {
			rows[i] += "\t" + cells[i]
		}
	}
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "processor, ms / wall, ms / answer, kB\t%s\n", strings.Join(o.scenarios, "\t"))
	fmt.Fprintln(t, strings.Join(rows, "\n"))
	return t.Flush()
}

// manySites is a balancer with a file for each site.
type manySites struct {
	host    *lab.Host
	dir     string
	count   int
	withTLS bool
}

// runSiteSteps returns the cost of each step. The processor time is that of the command and the whole balancer.
func runSiteSteps(ctx context.Context, scenario string, progress io.Writer) (cells []string, err error) {
	count, withTLS := strings.CutSuffix(scenario, "-tls")
	s := manySites{withTLS: withTLS}
	s.count, _ = strconv.Atoi(count) // it is one of siteCounts
	if s.dir, err = os.MkdirTemp(os.Getenv(workVar), "sites-"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(s.dir)
	l, err := lab.New(lab.Config{})
	if err != nil {
		return nil, err
	}
	output := new(site.Tail)
	defer func() {
		if err = errors.Join(err, l.Close()); err != nil {
			err = fmt.Errorf("%w: %s", err, output)
		}
	}()
	if s.host, err = l.Host("proxy", proxyHost); err != nil {
		return nil, err
	}
	balancer, err := s.start(ctx, output)
	if err != nil {
		return nil, err
	}
	for _, step := range siteSteps {
		if verb, rest, found := strings.Cut(step, ": "); found {
			if err := s.change(verb); err != nil {
				return nil, err
			}
			step = rest
		}
		before, began := cpuOfTree(balancer.Pid()), time.Now()
		answer, cpu, err := s.run(ctx, step)
		if err != nil {
			return nil, fmt.Errorf("%s: %w: %s", step, err, answer[max(0, len(answer)-1000):])
		}
		wall, used := time.Since(began), cpuOfTree(balancer.Pid()).since(before)
		cells = append(cells, fmt.Sprintf("%.0f / %.0f / %d", millis(cpu+used["all"]), millis(wall), len(answer)/1000))
		fmt.Fprintf(progress, "%s sites, %s: %s; command %v, %v\n", scenario, step, cells[len(cells)-1], cpu, used)
	}
	return cells, nil
}

// start starts the backend, and a balancer without sites.
func (s *manySites) start(ctx context.Context, output io.Writer) (*lab.Process, error) {
	text := fmt.Sprintf("[cluster]\napply = true\nbalancer_key_file = \"balancer.key\"\n[log]\nlevel = \"warn\"\n"+
		"[control]\nsocket = %q\nstate_dir = %q\n[[frontend]]\nlisten = \":%d\"\ninclude = [\"sites/*.toml\"]\n",
		socketIn(s.dir), s.dir, proxyPort)
	if s.withTLS {
		text += "[[frontend]]\nlisten = \":8443\"\ninclude = [\"sites/*.toml\"]\ntls.certificates = [\"own.pem\"]\n"
	}
	err := errors.Join(os.Mkdir(filepath.Join(s.dir, "sites"), 0o700), s.write("tandem.toml", text),
		s.write("balancer.key", strings.Repeat("A", 43)+"=\n"), s.write("own.pem", certtest.Issue(nil, "own").File()))
	if err != nil {
		return nil, err
	}
	if _, err := s.host.Start(lab.Command{Args: []string{backendArg}, Stderr: output}); err != nil {
		return nil, err
	}
	args := []string{"lb", "--config", filepath.Join(s.dir, "tandem.toml")}
	balancer, err := s.host.Start(lab.Command{Path: tandemPath(), Args: args, Stderr: output})
	if err != nil {
		return nil, err
	}
	return balancer, pollLarge(ctx, func() error {
		_, _, err := s.run(ctx, "apply")
		return err
	})
}

func (s *manySites) write(name, text string) error {
	return os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600)
}

// change adds all sites, edits the first one, or removes all.
func (s *manySites) change(verb string) (err error) {
	text := func(i int) (text string) {
		if s.withTLS {
			text = fmt.Sprintf("frontend.tls.certificates = [\"sites/s%d.pem\"]\n", i)
		}
		return text + fmt.Sprintf("[[frontend.rule]]\nhost = [\"s%d.example.com\"]\npool = \"p%[1]d\"\n"+
			"[pool.p%[1]d]\ncheck.interval = \"1h\"\nbackends = [\"127.1.%d.%d:%d\"]\n", i, i/250, i%250+1, backendPort)
	}
	if verb == "edit" {
		return s.write("sites/s0.toml", text(0)+"retries = 1\n")
	}
	root := certtest.Issue(nil, "root", certtest.CA)
	issuer := certtest.Issue(root, "issuer", certtest.CA)
	for i := 0; i < s.count && err == nil; i++ {
		name := fmt.Sprintf("sites/s%d", i)
		if verb == "remove" {
			err = os.Remove(filepath.Join(s.dir, name+".toml"))
		} else if err = s.write(name+".toml", text(i)); err == nil && s.withTLS {
			err = s.write(name+".pem", certtest.Issue(issuer, fmt.Sprintf("s%d.example.com", i)).File(issuer))
		}
	}
	return err
}

// run returns the answer to a step, and the processor time of its command.
func (s *manySites) run(ctx context.Context, step string) (answer []byte, cpu time.Duration, err error) {
	if strings.HasPrefix(step, "/") {
		answer, err = s.get(ctx, step)
		return answer, 0, err
	}
	args := strings.Fields(step)
	if args[0] != "check" {
		args = append(args, "--socket", socketIn(s.dir))
	}
	cmd := exec.CommandContext(ctx, tandemPath(), args...)
	cmd.Dir = s.dir
	err = s.host.Do(func() (err error) {
		if answer, err = cmd.CombinedOutput(); err == nil {
			cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		}
		return err
	})
	return answer, cpu, err
}

// get asks the status port. It follows a stream up to the page's first picture.
func (s *manySites) get(ctx context.Context, path string) ([]byte, error) {
	dial := func(context.Context, string, string) (net.Conn, error) {
		return s.host.Dial(ctx, "tcp", netip.MustParseAddrPort("127.0.0.1:1936"))
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: largeMax}
	resp, err := client.Get("http://localhost" + path)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var body bytes.Buffer
	for lines := bufio.NewReader(resp.Body); err == nil; {
		var line []byte
		isPicture := bytes.HasSuffix(body.Bytes(), []byte("event: cluster\n"))
		line, err = lines.ReadBytes('\n')
		if body.Write(line); isPicture {
			break
		}
	}
	if resp.StatusCode != http.StatusOK {
		return body.Bytes(), errors.New(resp.Status)
	}
	if err == io.EOF {
		err = nil
	}
	return body.Bytes(), err
}
