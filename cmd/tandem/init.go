package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply"
	"github.com/tandem-lb/tandem/internal/daemon/apply/rollout"
	"github.com/tandem-lb/tandem/internal/sys/statefile"
	"github.com/tandem-lb/tandem/internal/sys/textfile"
	"github.com/tandem-lb/tandem/internal/tools/color"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"github.com/tandem-lb/tandem/internal/tools/enroll"
)

// The files of a balancer, in its directory.
const (
	configName   = "tandem.toml"
	gossipName   = "gossip.key"
	balancerName = "balancer.key"
)

// wireTime is how long hosts may take to answer for an address that should be free.
const wireTime = 1200 * time.Millisecond

// sparePort is for an invitation beside a running balancer. The firewall rules of docs/install.md open it.
const sparePort = 7948

func newInit() *cobra.Command {
	var (
		s              setup
		join, inviting bool
	)
	cmd := &cobra.Command{
		Use:     "init",
		Short:   "set up a pair of balancers: configuration, keys, and the second machine",
		GroupID: groupSetup,
		Args:    cobra.NoArgs,
		Long: `Write a small configuration for this network, and both keys. The VIP is a free address of
the subnet, which is checked on the wire; --vip names another. Keep your DHCP server from
giving it to others.

Then init prints a command for the second machine, and waits for it. With the token in that
command the second machine gets the same files. The token works once, and only while init
waits. 'tandem init --invite' prints another one, also for a third machine.

The second machine also gets the certificates and pages that the configuration names. A
configuration that exists is not overwritten, unless it has only comments, as the package's
has. Nothing is started.`,
		Example: `  sudo tandem init
  echo TOKEN | sudo tandem init --join
  sudo tandem init --invite`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			s.out, s.ink = cmd.OutOrStdout(), color.To(cmd.OutOrStdout())
			if join {
				return s.join(ctx, cmd.InOrStdin())
			}
			if !inviting {
				if err := s.write(ctx); err != nil {
					return err
				}
			}
			return s.invite(ctx)
		},
	}
	f := cmd.Flags()
	f.StringVar(&s.dir, "dir", "/etc/tandem", "directory of the configuration and the keys")
	f.StringVar(&s.vip, "vip", "", "address that clients use (default a free one of the subnet)")
	f.StringVar(&s.iface, "interface", "", "interface of the clients' network (default the one of --vip, or of the default route)")
	f.StringVar(&s.pool, "pool", "web", "pool that the apps join")
	f.BoolVar(&join, "join", false, "get the files from the first machine; the token is read from standard input")
	f.BoolVar(&inviting, "invite", false, "write nothing, and wait for a further machine")
	f.DurationVar(&s.wait, "wait", 15*time.Minute, "how long to wait for the second machine; 0: not at all")
	f.Uint16Var(&s.port, "port", 7946, "TCP port on which to wait; 7948 if that is taken, or else a free one")
	cmd.MarkFlagsMutuallyExclusive("join", "invite")
	return cmd
}

// setup is one run of 'tandem init'.
type setup struct {
	dir, vip, iface, pool string
	wait                  time.Duration
	port                  uint16
	out                   io.Writer
	ink                   color.Ink
}

func (s *setup) path(name string) string { return filepath.Join(s.dir, name) }

func (s *setup) printf(format string, args ...any) { fmt.Fprintf(s.out, format+"\n", args...) }

// write creates the configuration and the keys.
func (s *setup) write(ctx context.Context) error {
	if err := s.checkNoConfig(); err != nil {
		return err
	}
	s.iface = cmp.Or(s.iface, interfaceOf(s.vip))
	home, subnet, err := doctor.Home(s.iface)
	if err != nil {
		return err
	}
	vip, note, err := s.address(ctx, home, subnet)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	for _, name := range []string{gossipName, balancerName} { // when the second key is written, its public line is added to the first file
		if _, err := os.Stat(s.path(name)); err == nil {
			continue
		}
		if _, err := makeKeys([]string{s.path(name)}); err != nil {
			return err
		}
	}
	text := fmt.Sprintf(`# Change this file on any balancer. 'sudo tandem apply' then makes it the configuration of all of them.

[cluster]
join              = [%q]
gossip_key_file   = %q
balancer_key_file = %q
apply             = true # whoever has the balancer key may replace this file

[[vip]]
address = %q

[[frontend]]
listen = ":80"
pool   = %q

[pool.%s]
`, subnet.Addr(), s.path(gossipName), s.path(balancerName), vip, s.pool, s.pool)
	if err := s.keepComments(); err != nil {
		return err
	}
	if err := s.put(configName, []byte(text)); err != nil {
		return err
	}
	s.printf("%s is written: VIP %s on %s (%s), port 80 to pool %s.\n%s and %s hold the keys.\n", s.path(configName), s.ink.Bold(vip.String()), home.Name, note, s.pool, gossipName, balancerName)
	return nil
}

// interfaceOf returns the interface whose subnet contains the address vip; "" unless there is exactly one.
func interfaceOf(vip string) string {
	addr, err := netip.ParseAddr(vip)
	if err != nil {
		return ""
	}
	var found []string
	all, _ := net.Interfaces() // doctor.Home reports if there are none
	for _, i := range all {
		if _, subnet, err := doctor.Home(i.Name); err == nil && subnet.Contains(addr) {
			found = append(found, i.Name)
		}
	}
	if len(found) != 1 {
		return ""
	}
	return found[0]
}

// packageTemplate is the file with only comments that the package puts in the place of the configuration.
const packageTemplate = "/usr/share/tandem/" + configName

// checkNoConfig makes sure that there is no configuration yet. A file with only comments, as in the package, does not count.
func (s *setup) checkNoConfig() error {
	data, err := os.ReadFile(s.path(configName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if text, err := textfile.Decode(data); err == nil {
		data = text
	}
	for line := range bytes.Lines(data) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '#' {
			return fmt.Errorf("%s already exists, and stays as it is; 'tandem init --invite' gives it to another balancer", s.path(configName))
		}
	}
	return nil
}

// keepComments copies a file with only comments aside before it is replaced, unless it is the package's own.
func (s *setup) keepComments() error {
	comments, _ := os.ReadFile(s.path(configName)) // checkNoConfig has reported an error
	if template, _ := os.ReadFile(packageTemplate); len(bytes.TrimSpace(comments)) == 0 || bytes.Equal(comments, template) {
		return nil
	}
	s.printf("%s has only comments, which are kept as %[1]s.before-init.", s.path(configName))
	return s.put(configName+".before-init", comments)
}

// address returns the VIP, and what is known about it.
func (s *setup) address(ctx context.Context, home doctor.Interface, subnet netip.Prefix) (vip netip.Addr, note string, err error) {
	if s.vip == "" {
		s.printf("looking for a free address of %s on %s", subnet.Masked(), home.Name)
		vip, err = doctor.Free(ctx, home, subnet, wireTime)
		if errors.Is(err, fs.ErrPermission) {
			err = errors.New("only root can look for a free address; run it with sudo, or name one with --vip")
		}
		return vip, "no host answers for it", err
	}
	if p, err := netip.ParsePrefix(s.vip); err == nil {
		return vip, "", usage("--vip %s: write %s alone; the prefix is found from the subnet", s.vip, p.Addr())
	}
	if vip, err = netip.ParseAddr(s.vip); err != nil {
		return vip, "", usage("--vip %q is not an IP address", s.vip)
	}
	if !subnet.Contains(vip) {
		return vip, "", fmt.Errorf("%s is not in %s, the subnet of %s; choose an address of it, or name another interface", vip, subnet.Masked(), home.Name)
	}
	if why := doctor.Unfit(home, subnet, vip); why != "" {
		return vip, "", fmt.Errorf("%s %s; choose a free address, or leave --vip out", vip, why)
	}
	taken, err := doctor.Taken(ctx, home.Name, []netip.Addr{vip}, wireTime)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return vip, "not checked on the wire, which needs root", nil
	case err == nil && len(taken) > 0:
		return vip, "", fmt.Errorf("another host answers for %s; choose a free address, or leave --vip out", vip)
	}
	return vip, "no host answers for it", err
}

// put writes a whole file, or nothing.
func (s *setup) put(name string, text []byte) error {
	mode := fs.FileMode(0o600)
	if name == configName {
		mode = 0o644
		if info, err := os.Stat(s.path(name)); err == nil { // it may have secrets
			mode = info.Mode().Perm()
		}
	}
	d, err := statefile.NewDraft(s.path(name), text, func(f *os.File) error { return f.Chmod(mode) })
	if err != nil {
		return err
	}
	defer d.Discard()
	if name == configName {
		if _, _, err := config.Collect(d.Path, s.path(name)); err != nil {
			return fmt.Errorf("the new configuration is not valid: %w", err)
		}
	}
	return d.Commit()
}

// invite waits for the second machine. It says what to do there, and what to do next.
func (s *setup) invite(ctx context.Context) error {
	cfg, err := config.Load(s.path(configName))
	if err != nil {
		return err
	}
	if s.wait <= 0 {
		s.next(cfg)
		return nil
	}
	if err := atRest(ctx, cfg); err != nil {
		return err
	}
	_, subnet, err := doctor.Home(s.iface)
	if err != nil {
		return err
	}
	i, err := s.listen(subnet.Addr())
	if err != nil {
		return err
	}
	s.printf("Now run this on the second machine, within %v:\n\n  %s\n\nWaiting for it here. Ctrl-C goes on without it.", s.wait, s.ink.Bold("echo "+i.Token()+" | sudo tandem init --join"))
	waiting, cancel := context.WithTimeout(ctx, s.wait)
	defer cancel()
	joiner, err := i.Wait(waiting, s.filesFor)
	switch {
	case waiting.Err() != nil:
		s.printf("\nNo machine has asked for the files. 'tandem init --invite' waits again, with another token.")
	case err != nil:
		return err
	default:
		s.printf("\n%s (%s) has got the files.", s.ink.Green(plainText(joiner.Name)), joiner.Addr)
		if err := s.announce(ctx, cfg); err != nil {
			return err
		}
	}
	s.next(cfg)
	return nil
}

// atRest returns an error while the balancer on this host changes its configuration. That change would replace the file in
// which the new balancer is entered.
func atRest(ctx context.Context, cfg *config.Config) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if st, err := api.NewClient(cfg.Control.Socket).Status(ctx); err == nil && st.Config.Applied != nil && st.Config.Applied.Busy {
		return fmt.Errorf("%s is changing its configuration, or waits for 'tandem confirm'; try again when that is done", st.Node)
	}
	return nil
}

// listen opens the invitation. If its port is taken, as it is where a balancer runs, it says which one it uses instead.
func (s *setup) listen(addr netip.Addr) (i *enroll.Invitation, err error) {
	for _, port := range []uint16{s.port, sparePort, 0} {
		if i, err = enroll.Open(netip.AddrPortFrom(addr, port)); !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
	}
	if err == nil && s.port != 0 && i.Port() != s.port {
		s.printf("TCP port %d is in use, so this waits at port %d. A firewall must let the other machine reach it.", s.port, i.Port())
	}
	return i, err
}

// announce tells the balancers that already run of the new one. was is the configuration without it.
func (s *setup) announce(ctx context.Context, was *config.Config) error {
	cfg, err := config.Load(s.path(configName))
	if err != nil || len(cfg.Cluster.Join) == len(was.Cluster.Join) {
		return err
	}
	_, down := api.NewClient(cfg.Control.Socket).Status(ctx)
	switch {
	case cfg.Cluster.Apply && down == nil:
		a := applying{clientFlags: clientFlags{socket: cfg.Control.Socket}, out: s.out, order: rollout.Order{Note: "init --invite"}}
		if err := a.coordinate(ctx, true, func(client *apply.Client, c *rollout.Coordinator) (rollout.Result, error) {
			if home := config.Resolve(s.path(configName), configName); client.File != home {
				return rollout.Result{}, fmt.Errorf("the balancer on this host uses %s, not %s", client.File, home)
			}
			return a.file(c, client.File, client.File)
		}); err != nil {
			s.printf("%v\nThe balancers that run do not know the new one yet: run 'sudo tandem apply'.", err)
		}
		return nil
	case down == nil:
		s.printf("The balancer on this host already runs: run 'tandem reload', so that it knows the new one.")
	}
	switch {
	case len(was.Cluster.Join) < 2: // there is only this host
	case cfg.Cluster.Apply:
		s.printf("Run 'sudo tandem apply' here when the balancers run, so that all of them know the new one.")
	default:
		s.printf("Copy %s to the other balancers, too, and run 'tandem reload' there.", s.path(configName))
	}
	return nil
}

// seeds matches the list of balancers in the configuration, as written by init.
var seeds = regexp.MustCompile(`(?m)^(\s*join\s*=\s*\[[^\]\n]*)\]`)

// withSeed adds an address to that list. It returns false if the list is not on one line.
func withSeed(text []byte, addr string) ([]byte, bool) {
	at := seeds.FindSubmatchIndex(text)
	if at == nil {
		return text, false
	}
	list := bytes.TrimRight(text[at[2]:at[3]], " \t,") // there may be a comma after the last item
	if !bytes.HasSuffix(list, []byte("[")) {
		list = append(bytes.Clone(list), ", "...)
	}
	return slices.Concat(text[:at[2]], list, []byte(addr), text[at[3]:]), true
}

// What an invitation passes on besides the three files, which are all that older versions know.
const (
	dirEntry     = "dir"     // the directory of the files
	bundleEntry  = "bundle"  // a config.Bundle
	privateEntry = "private" // present if other users may not read the configuration
)

// filesFor adds a machine to the list of balancers, and returns the files for it.
func (s *setup) filesFor(g enroll.Joiner) (enroll.Files, error) {
	path := s.path(configName)
	cfg, err := config.Load(path)
	if err != nil {
		return nil, err
	}
	if err := atRest(context.Background(), cfg); err != nil {
		return nil, err
	}
	b, _, err := config.Collect(path, path)
	if err != nil {
		return nil, err
	}
	if addr := g.Addr.String(); !slices.Contains(cfg.Cluster.Join, addr) {
		var found bool
		if b.Text, found = withSeed(b.Text, strconv.Quote(addr)); !found {
			s.printf("\nAdd %q to 'join' of [cluster] on all balancers: it is not in one line there.", addr)
		} else if err := s.put(configName, b.Text); err != nil {
			return nil, err
		}
	}
	files := enroll.Files{dirEntry: []byte(s.dir), configName: b.Text}
	for _, name := range []string{gossipName, balancerName} {
		if files[name], err = os.ReadFile(s.path(name)); err != nil {
			return nil, err
		}
	}
	if info, err := os.Stat(path); err == nil && info.Mode()&0o004 == 0 {
		files[privateEntry] = []byte{}
	}
	files[bundleEntry], err = json.Marshal(b)
	return files, err
}

// join gets the files from the first machine.
func (s *setup) join(ctx context.Context, in io.Reader) error {
	if err := s.checkNoConfig(); err != nil {
		return err
	}
	for _, name := range []string{gossipName, balancerName} {
		if _, err := os.Stat(s.path(name)); err == nil {
			return fmt.Errorf("%s already exists, and stays as it is; remove it if it is not used", s.path(name))
		}
	}
	token, err := bufio.NewReader(io.LimitReader(in, 4<<10)).ReadString('\n')
	if err != nil && token == "" {
		return usage("the token is read from standard input: echo TOKEN | sudo tandem init --join")
	}
	host, _ := os.Hostname() // only shown to people
	files, first, err := enroll.Accept(ctx, token, host)
	if err != nil {
		return err
	}
	if err := s.install(files); err != nil {
		for _, key := range []string{gossipName, balancerName} { // they would keep the next try from the files
			_ = os.Remove(s.path(key))
		}
		return fmt.Errorf("%w\nnothing is kept here: copy the files that are missing from %s, run 'tandem init --invite' there, and use the new token", err, first)
	}
	cfg, err := config.Load(s.path(configName))
	if err != nil {
		return err
	}
	s.printf("%s, %s and %s in %s are the same as on %s.", configName, gossipName, balancerName, s.dir, first)
	s.next(cfg)
	return nil
}

// install writes what the first machine has sent, as 'tandem apply' does.
func (s *setup) install(files enroll.Files) error {
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	for _, key := range []string{gossipName, balancerName} {
		if err := s.put(key, files[key]); err != nil {
			return err
		}
	}
	if err := s.keepComments(); err != nil {
		return err
	}
	from, to := string(files[dirEntry])+"/", s.dir+"/"
	text := bytes.ReplaceAll(files[configName], []byte(`"`+from), []byte(`"`+to))
	if files[bundleEntry] == nil { // an older version sends no other files
		return s.put(configName, text)
	}
	var sent config.Bundle
	if err := json.Unmarshal(files[bundleEntry], &sent); err != nil {
		return err
	}
	b := &config.Bundle{Text: text, Files: map[string]config.File{}}
	for name, f := range sent.Files {
		if rest, moved := strings.CutPrefix(name, from); moved {
			name = to + rest
		}
		b.Files[name] = f
	}
	if _, err := b.Parse(s.path(configName)); err != nil {
		return err
	}
	comments, _ := os.ReadFile(s.path(configName))
	if err := (apply.Installation{Path: s.path(configName), Bundle: b, Over: &config.Bundle{Text: comments}}).Run(); err != nil {
		return err
	}
	mode := fs.FileMode(0o644)
	if _, private := files[privateEntry]; private {
		mode = 0o600
	}
	return os.Chmod(s.path(configName), mode)
}

// next says what to do now.
func (s *setup) next(cfg *config.Config) {
	start := "sudo tandem lb --config " + s.path(configName)
	if _, err := os.Stat("/run/systemd/system"); err == nil && s.dir == filepath.Dir(defaultConfig) {
		start = "sudo systemctl enable --now tandem"
	}
	vip := "VIP"
	if len(cfg.VIPs) > 0 {
		vip = cfg.VIPs[0].Address.String()
	}
	pool := cmp.Or(strings.Join(poolNames(cfg)[:min(1, len(cfg.Pools))], ""), s.pool)
	s.printf(`
Next:
  1. On each balancer:   sudo tandem doctor, which checks the host; then
                         %s
  2. Beside each app, with a copy of %s:
     tandem agent --pool %s --port 3000 --join %s --gossip-key-file %s
  3. See how it goes:     tandem status, or http://%s/`, start, gossipName, pool, vip, s.path(gossipName), net.JoinHostPort(vip, "1936"))
	if cfg.Cluster.Apply {
		s.printf("  4. To change something: edit %s on any balancer, and run sudo tandem apply", s.path(configName))
	}
}

func poolNames(cfg *config.Config) (names []string) {
	for _, p := range cfg.Pools {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}
