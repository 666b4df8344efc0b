package setup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/tandem-lb/tandem/internal/config"
	"github.com/tandem-lb/tandem/internal/tools/enroll"
)

// appEntry is an appInvitation, which is all that the machine of an app gets.
const appEntry = "app"

type appInvitation struct {
	Join      []string `json:"join"`
	Pool      string   `json:"pool"`
	GossipKey []byte   `json:"gossip_key"` // the text of the file
}

// inviteApp waits for the machine of an app.
func (s *Setup) inviteApp(ctx context.Context, cfg *config.Config) error {
	if s.Wait <= 0 {
		return usage("--wait %v leaves the app's machine no time to join", s.Wait)
	}
	files, err := s.filesForApp(cfg)
	if err != nil {
		return err
	}
	_, err = s.await(ctx, cfg, func(enroll.Joiner) (enroll.Files, error) { return files, nil })
	return err
}

func (s *Setup) filesForApp(cfg *config.Config) (enroll.Files, error) {
	i := appInvitation{Join: seedsForApp(cfg), Pool: s.Pool}
	if pools := poolNames(cfg); !slices.Contains(pools, s.Pool) {
		load := "sudo tandem apply"
		if !cfg.Cluster.Apply {
			load = "sudo tandem reload; do both on each balancer"
		}
		return nil, usage("%s has no pool %q; name one of these with --pool: %s\nfor a new pool, add the line [pool.%s] at the end of that file, and run: %s",
			s.path(configName), s.Pool, strings.Join(pools, ", "), s.Pool, load)
	}
	if len(i.Join) == 0 {
		return nil, fmt.Errorf("an agent would not find the balancers: list them in 'join' of [cluster] in %s", s.path(configName))
	}
	keys, err := config.ReadKeys("gossip_key_file", s.path(gossipName))
	if err != nil || !slices.EqualFunc(keys, cfg.Cluster.GossipKeys, bytes.Equal) {
		return nil, fmt.Errorf("this balancer does not use %s as its gossip key, so set the agent up by hand: see 'tandem help agent'", s.path(gossipName))
	}
	if i.GossipKey, err = os.ReadFile(s.path(gossipName)); err != nil {
		return nil, err
	}
	text, err := json.Marshal(i)
	return enroll.Files{appEntry: text}, err
}

// seedsForApp returns the balancers and a VIP, which outlives them. The VIP comes last, since an agent advertises its address
// towards the first seed.
func seedsForApp(cfg *config.Config) []string {
	seeds, gossip := cfg.Cluster.Join, cfg.Cluster.Gossip
	if len(cfg.VIPs) == 0 || gossip.Addr().IsValid() && !gossip.Addr().IsUnspecified() {
		return seeds
	}
	vip := cfg.VIPs[0].Address
	for _, v := range cfg.VIPs {
		if v.Address.Is4() && !vip.Is4() { // gossip always listens for IPv4
			vip = v.Address
		}
	}
	seed := netip.AddrPortFrom(vip, gossip.Port()).String()
	if slices.Contains(seeds, seed) || slices.Contains(seeds, vip.String()) {
		return seeds
	}
	return append(slices.Clone(seeds), seed)
}

// joinApp gets the gossip key from a balancer, and writes the configuration of an agent.
func (s *Setup) joinApp(ctx context.Context, in io.Reader) error {
	if there, err := s.hasSettings(agentName); err != nil {
		return err
	} else if there {
		return fmt.Errorf("%s already exists, and stays as it is; a further app is another [[app]] in it, and needs no invitation.\n"+
			"Add these lines with its pool, and restart the agent:\n\n[[app]]\npool = \"POOL\"\nport = %d", s.path(agentName), s.AppPort)
	}
	files, balancer, err := s.fetch(ctx, in)
	if err != nil {
		return err
	}
	var i appInvitation
	if json.Unmarshal(files[appEntry], &i) != nil {
		return fmt.Errorf("%s has invited a balancer; nothing is kept here", balancer)
	}
	if key, err := os.ReadFile(s.path(gossipName)); err == nil && !bytes.Equal(key, i.GossipKey) {
		return fmt.Errorf("%s is not that of %s, and stays as it is; remove it if it is not used, and get a new token", s.path(gossipName), balancer)
	}
	if err := s.keepComments(agentName); err != nil {
		return err
	}
	if err := errors.Join(s.put(gossipName, i.GossipKey), s.put(agentName, s.agentConfig(i))); err != nil {
		return err
	}
	s.printf("%s is written: port %d joins pool %s.\n%s is the same as on %s.", s.path(agentName), s.AppPort, i.Pool, gossipName, balancer)
	start := "sudo tandem agent --config " + s.path(agentName)
	if s.ensureService(ctx, agentUnit) {
		if err := shareWithAgent(s.path(gossipName)); err != nil {
			return err
		}
		start = "sudo systemctl enable --now " + agentUnit
	}
	s.printf("\nNext, start your app on port %d, and the agent:\n\n  %s", s.AppPort, start)
	return nil
}

func (s *Setup) agentConfig(i appInvitation) []byte {
	var seeds []string
	for _, seed := range i.Join {
		seeds = append(seeds, strconv.Quote(seed))
	}
	return fmt.Appendf(nil, `# The agent announces this app to the balancers while it accepts connections. Restart the agent after a change.

[cluster]
join            = [%s]
gossip_key_file = %q

[[app]]
pool = %q
port = %d
`, strings.Join(seeds, ", "), gossipName, i.Pool, s.AppPort)
}

// shareWithAgent lets the user of the agent's unit read a file.
func shareWithAgent(path string) error {
	group, err := user.LookupGroup(agentUser)
	if err != nil {
		return err
	}
	id, err := strconv.Atoi(group.Gid)
	if err != nil {
		return err
	}
	if err := os.Chown(path, -1, id); err != nil {
		return err
	}
	return os.Chmod(path, 0o640)
}
