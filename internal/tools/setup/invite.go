package setup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tandem-lb/tandem/internal/tools/color"

	"github.com/tandem-lb/tandem/internal/admin/api"
	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/daemon/apply"
	"github.com/tandem-lb/tandem/internal/tools/display"
	"github.com/tandem-lb/tandem/internal/tools/doctor"
	"github.com/tandem-lb/tandem/internal/tools/enroll"
)

// sparePort is for an invitation beside a running balancer. The firewall rules of docs/start/install.md open it.
const sparePort = 7948

// Invite waits for another machine. It says what to do there, and what to do next.
func (s *Setup) Invite(ctx context.Context) error {
	if there, err := s.hasSettings(configName); err == nil && !there {
		return fmt.Errorf("there is no configuration in %s: run this on a balancer, or make this machine the first one with 'sudo tandem init%s'", s.path(configName), s.dirFlag())
	}
	cfg, err := config.Load(s.path(configName))
	if err != nil {
		return err
	}
	if err := gossipKeyInUse(ctx, cfg); err != nil {
		return err
	}
	if s.AppPort != 0 {
		return s.inviteApp(ctx, cfg)
	}
	if s.Wait > 0 {
		if err := s.inviteBalancer(ctx, cfg); err != nil {
			return err
		}
	}
	s.finish(ctx, cfg)
	return nil
}

// gossipKeyInUse refuses to hand out a key file that the running balancer has left behind.
func gossipKeyInUse(ctx context.Context, cfg *config.Config) error {
	st, err := api.NewClient(cfg.Control.Socket).Status(ctx)
	if keys := st.Gossip.Keys; err == nil && apply.IsOldGossipFile(keys, cfg.Cluster.GossipKeys) {
		return fmt.Errorf("the gossip key is being replaced, and the new machine would get the old one; "+
			"first put the key %s into %s, and apply or reload that", keys.InUse[0], gossipName)
	}
	return nil
}

func (s *Setup) inviteBalancer(ctx context.Context, cfg *config.Config) error {
	if err := atRest(ctx, cfg); err != nil {
		return err
	}
	if len(cfg.Ignored) > 0 {
		e := cfg.Ignored[0]
		return fmt.Errorf("%s has an edit that is refused, and the new balancer would get it: %s\n"+
			"first correct or discard it, as 'tandem status' says", e.Path, e.Why)
	}
	if joined, err := s.await(ctx, cfg, s.filesFor); !joined || s.startsOver {
		return err
	}
	return s.announce(ctx, cfg)
}

// await prints the command for the invited machine, and reports whether that has fetched its files in time.
func (s *Setup) await(ctx context.Context, cfg *config.Config, filesFor func(enroll.Joiner) (enroll.Files, error)) (joined bool, err error) {
	name := s.Interface
	for _, seed := range cfg.Cluster.Join { // every member must reach this network
		name = cmp.Or(name, interfaceOf(seed))
	}
	_, subnet, err := doctor.Home(name)
	if err != nil {
		return false, err
	}
	i, err := s.listen(subnet.Addr())
	if err != nil {
		return false, err
	}
	machine, gets := "the second machine", "the files"
	if s.AppPort != 0 {
		machine, gets = "the app's machine", "the gossip key"
	}
	s.printf("Now run this on %s, within %v:\n\n  %s\n\nWaiting for it here. Ctrl-C goes on without it.", machine, s.Wait, color.To(s.Out).Bold(s.joinCommand(i.Token())))
	waiting, cancel := context.WithTimeout(ctx, s.Wait)
	defer cancel()
	joiner, err := i.Wait(waiting, s.ifInvited(filesFor))
	switch {
	case waiting.Err() != nil:
		s.printf("\nNo machine has asked for %s. '%s' waits again, with another token.", gets, s.inviteCommand())
		return false, nil
	case err != nil:
		return false, err
	}
	s.printf("\n%s (%s) has got %s.", color.To(s.Out).Green(display.PlainText(joiner.Name)), joiner.Addr, gets)
	return true, nil
}

// inviteCommand returns the command that repeats this invitation.
func (s *Setup) inviteCommand() string {
	command := "sudo tandem init --invite"
	if s.AppPort != 0 {
		command += " --pool " + s.Pool + s.appFlag()
	}
	return command + s.dirFlag()
}

// ifInvited refuses the machine of an app if a balancer is invited, and the other way round.
func (s *Setup) ifInvited(filesFor func(enroll.Joiner) (enroll.Files, error)) func(enroll.Joiner) (enroll.Files, error) {
	return func(j enroll.Joiner) (enroll.Files, error) {
		switch {
		case j.App && s.AppPort == 0:
			return nil, errors.New("this token is for a balancer; 'tandem init --invite --app-port PORT' prints one for an app")
		case !j.App && s.AppPort != 0:
			return nil, fmt.Errorf("this token is for an app: %s", s.joinCommand("TOKEN"))
		}
		return filesFor(j)
	}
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
func (s *Setup) listen(addr netip.Addr) (i *enroll.Invitation, err error) {
	for _, port := range []uint16{s.Port, sparePort, 0} {
		if i, err = enroll.Open(netip.AddrPortFrom(addr, port)); !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
	}
	if err == nil && s.Port != 0 && i.Port() != s.Port {
		s.printf("TCP port %d is in use, so this waits at port %d. A firewall must let the other machine reach it.", s.Port, i.Port())
	}
	return i, err
}

// announce tells the balancers that already run of the new one. was is the configuration without it.
func (s *Setup) announce(ctx context.Context, was *config.Config) error {
	cfg, err := config.Load(s.path(configName))
	if err != nil || slices.Equal(cfg.Cluster.Join, was.Cluster.Join) {
		return err
	}
	_, down := api.NewClient(cfg.Control.Socket).Status(ctx)
	switch {
	case cfg.Cluster.Apply && down == nil:
		if err := s.Apply(ctx, cfg.Control.Socket, s.path(configName)); err != nil {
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

// CheckOnlyJoinDiffers returns an error if the configuration at path differs from the encoded bundle that is in effect by
// more than the list of balancers and renewed certificates. The rest may be half an edit, or a whole new setup.
func CheckOnlyJoinDiffers(inEffect []byte, path string) error {
	var old config.Bundle
	if err := json.Unmarshal(inEffect, &old); err != nil {
		return err
	}
	onDisk, _, err := config.Collect(path, path)
	if err != nil {
		return err
	}
	renewed, _, err := old.Renewed(onDisk, path)
	if err != nil {
		return err
	}
	was, errWas := renewed.Parse(path)
	is, errIs := onDisk.Parse(path)
	if err := cmp.Or(errWas, errIs); err != nil {
		return err
	}
	keys := changedNodes(was, is) // which Diff leaves out
	for _, c := range config.Diff(was, is) {
		if c.Key != "cluster.join" {
			keys = append(keys, c.Key)
		}
	}
	const shown = 5
	if len(keys) > shown {
		keys = append(keys[:shown], "…")
	}
	if len(keys) > 0 {
		return fmt.Errorf("%s has other changes, which an invitation does not apply: %s", configName, strings.Join(keys, ", "))
	}
	return nil
}

// changedNodes returns the keys of the [node.NAME] tables that differ.
func changedNodes(was, is *config.Config) (keys []string) {
	for _, cfg := range []*config.Config{was, is} {
		for name := range cfg.Nodes {
			if !reflect.DeepEqual(was.Nodes[name], is.Nodes[name]) {
				keys = append(keys, "node."+name)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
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

// What an invitation passes on besides the three files.
const (
	dirEntry     = "dir"     // the directory of the files
	bundleEntry  = "bundle"  // a config.Bundle
	privateEntry = "private" // present if other users may not read the configuration
)

// filesFor adds a machine to the list of balancers, and returns the files for it.
func (s *Setup) filesFor(g enroll.Joiner) (enroll.Files, error) {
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
	files := enroll.Files{dirEntry: []byte(s.Dir), configName: b.Text}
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
