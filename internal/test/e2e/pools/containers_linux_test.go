package pools

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/lab"
	testsite "github.com/tandem-lb/tandem/internal/lab/site"
	"github.com/tandem-lb/tandem/internal/test/doctest"
	"github.com/tandem-lb/tandem/internal/test/kit/rig"
	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// startEngine runs a Docker Engine whose socket is in the host's own /run. It gets a /sys with that host's interfaces.
const startEngine = `mkdir /run/sys engine
mount -t sysfs sysfs /run/sys
mount --rbind /sys/fs/cgroup /run/sys/fs/cgroup
mount --rbind /run/sys /sys
mount -t tmpfs tmpfs engine
echo {} > engine/daemon.json
exec dockerd --config-file engine/daemon.json --data-root "$PWD/engine" --storage-driver vfs --log-level error`

// dockerPair is a site whose balancers' hosts each have a Docker Engine, and a folder with the Compose file.
type dockerPair struct {
	*rig.Site
	dir     string
	compose string              // the command
	page    map[string][]string // the blocks of the manual's page, by heading
}

func newDockerPair(s *rig.Site) *dockerPair {
	p := &dockerPair{Site: s, dir: s.T.TempDir(), compose: "docker compose", page: map[string][]string{}}
	if exec.Command("docker", "compose", "version").Run() != nil {
		p.compose = "docker-compose"
	}
	for _, program := range []string{"dockerd", strings.Fields(p.compose)[0]} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(s.T, "%v", err)
		}
	}
	page, err := doctest.Read("../../../../docs/start/containers.md")
	s.Must(err)
	for _, b := range page.Blocks {
		p.page[b.Under] = append(p.page[b.Under], b.Text())
	}
	source, err := filepath.Abs("../../../../deploy/docker")
	s.Must(err)
	testenv.Watch(s.T, source)
	for _, lb := range rig.Balancers {
		s.Must(os.MkdirAll(filepath.Join(p.dir, lb, "deploy/docker"), 0o755))
		p.do(lb, fmt.Sprintf("cp %[1]q/pair.yaml compose.yaml; cp %[1]q/Dockerfile deploy/docker", source))
		s.Logs[lb] = new(testsite.Tail)
		p.begin(lb, startEngine)
		s.T.Cleanup(func() { // the cgroups of containers would outlive the lab
			_, out := s.Shell(lb, p.script(lb, "docker compose logs --no-color || true; docker rm -f $(docker ps -aq)"))
			fmt.Fprint(s.Logs[lb], out)
		})
		p.untilShows(lb, "docker info", "Server Version")
	}
	return p
}

// script adapts lines of the manual to root without a terminal, in a host's folder.
func (p *dockerPair) script(lb, lines string) string {
	adapt := strings.NewReplacer("sudo ", "", "docker compose exec", p.compose+" exec -T", "docker compose", p.compose)
	// A context could lead to the user's own engine, whose containers the clean-up would remove.
	const ownEngine = "unset DOCKER_CONTEXT; export DOCKER_HOST=unix:///run/docker.sock"
	return fmt.Sprintf("%s; cd %q\n%s", ownEngine, filepath.Join(p.dir, lb), adapt.Replace(lines))
}

func (p *dockerPair) begin(lb, lines string) *lab.Process {
	p.T.Helper()
	log := p.Logs[lb]
	process, err := p.Hosts[lb].Start(lab.Command{Path: "/bin/sh", Args: []string{"-ec", p.script(lb, lines)}, Stdout: log, Stderr: log})
	p.Must(err)
	return process
}

func (p *dockerPair) do(lb, lines string) string {
	p.T.Helper()
	ok, out := p.Shell(lb, p.script(lb, lines))
	if !ok {
		p.T.Fatalf("on %s: %s\n%s", lb, lines, out)
	}
	p.T.Logf("%s$ %s\n%s", lb, lines, out)
	return out
}

func (p *dockerPair) untilShows(lb, lines, pattern string) {
	p.T.Helper()
	p.Until(fmt.Sprintf("%q on %s shows %q", lines, lb, pattern), func() (bool, string) {
		_, out := p.Shell(lb, p.script(lb, lines))
		return regexp.MustCompile(pattern).MatchString(out), out
	})
}

// deliver brings an image of this binary to both hosts.
func (p *dockerPair) deliver(binary string) {
	_, afterGo, _ := strings.Cut(p.page["Build the image"][0], "\n")
	p.do("lb1", fmt.Sprintf("cp %q deploy/docker/tandem\n%scp tandem.tar ../lb2", binary, afterGo))
}

func (p *dockerPair) untilSpareIsReady(lb string) {
	p.T.Helper()
	p.untilShows(lb, p.page["Upgrade"][1], lb+" can take over without loss")
}

func (p *dockerPair) setUp(binary string) {
	p.deliver(binary)
	for _, lb := range rig.Balancers {
		p.do(lb, p.page["Build the image"][1])
	}
	keys, start := p.page["Make the keys"], p.page["Start and configure"]
	inviting := p.begin("lb1", keys[0])
	var token []string
	p.Until("lb1 prints a token", func() (bool, string) {
		token = regexp.MustCompile(`echo (\S+) \|`).FindStringSubmatch(p.Logs["lb1"].String())
		return token != nil, "it has not"
	})
	p.do("lb2", strings.Replace(keys[1], "TOKEN", token[1], 1))
	p.Must(inviting.Wait())
	for _, lb := range rig.Balancers {
		p.do(lb, `sed -i '/^\[cluster\]/a advert_interval = "200ms"' config/tandem.toml`) // see SlowAdverts
		p.do(lb, start[0])
	}
	p.untilSpareIsReady(rig.Other(p.UntilOwnedBy("")))
	p.Start("web1", "webapp", "--listen", ":3000", "--name", "web1")
	p.do("lb1", `sed -i '/^\[pool.web\]/a backends = ["192.168.42.21:3000"]' config/tandem.toml`)
	p.do("lb1", start[1])
	p.UntilServedBy("web1")
}

func (p *dockerPair) upgrade(binary string) {
	p.deliver(binary)
	active := p.UntilOwnedBy("")
	p.NoneFailed(p.Load(func() {
		for _, lb := range []string{rig.Other(active), active} {
			p.do(lb, p.page["Upgrade"][0])
			p.untilSpareIsReady(lb)
		}
	}))
	p.UntilOwnedBy(rig.Other(active))
	for _, lb := range rig.Balancers {
		p.untilShows(lb, "docker compose exec lb tandem version", regexp.QuoteMeta(p.Run("client", "version")))
		p.untilShows(lb, "docker ps", `\(healthy\)`)
		p.do(lb, "test -s engine/volumes/*_state/_data/timeline.0")
	}
}

// stopSidePool stops the only container on docker0, which then loses its carrier: on the active's host, and then on both.
func (p *dockerPair) stopSidePool() {
	const side = "[[frontend]]\nlisten = \":81\"\npool = \"side\"\n[pool.side]\nbackends = [\"172.17.0.2:3000\"]\n"
	const backends = "docker compose exec lb tandem backends side"
	active := p.UntilOwnedBy("")
	p.do(active, "echo '"+side+"' >> config/tandem.toml; docker compose exec lb tandem apply --force")
	for _, hosts := range [][]string{{active}, {rig.Other(active), active}} {
		for _, lb := range slices.Backward(hosts) { // the spare is never the fitter one
			p.do(lb, "docker run -d --name side tandem webapp --listen :3000")
			p.untilShows(lb, backends, ":3000 +up  |up on "+lb)
		}
		for _, lb := range hosts {
			p.do(lb, "docker rm -f side")
			p.untilShows(lb, "ip link show docker0", "NO-CARRIER")
			p.untilShows(lb, backends, ":3000 +down  |down on "+lb)
			if log := p.do(lb, "docker compose logs"); strings.Contains(log, "docker0") {
				p.T.Fatalf("%s blames docker0", lb)
			}
		}
		p.untilSpareIsReady(rig.Other(active))
		p.UntilOwnedBy(active)
	}
}

// The steps of the manual's page, from the last release to this version.
func TestContainersOnTwoHostsAreUpgradedFromTheReleasedVersion(t *testing.T) {
	testenv.NeedRoot(t, "Docker Engine")
	s := rig.NewSite(t)
	released := s.NeedReleased()
	p := newDockerPair(s)
	p.setUp(released)
	p.upgrade(os.Getenv(rig.BinaryVar))
	s.NoneFailed(s.Load(p.stopSidePool))

	active := s.UntilOwnedBy("")
	p.do(active, "docker compose kill")
	s.UntilOwnedBy(rig.Other(active))
	s.UntilServedBy("web1")

	p.do(active, "chown 1000 config/*.key")
	p.untilShows(active, "docker compose run --rm lb check", `chown root /etc/tandem/gossip\.key`)
	p.do(active, p.page["Make the keys"][2]+"docker compose up -d")
	p.untilSpareIsReady(active)
}

func TestABridgeIsALinkToBackendsOnlyIfItHasAnUplink(t *testing.T) {
	s := rig.NewSite(t)
	s.IP("lb1", "link add port1 link eth0 type macvlan")
	s.IP("lb1", "link add port2 type veth peer name guest")
	s.IP("lb1", "link set guest up")
	for _, n := range []string{"1", "2"} {
		for _, line := range []string{"link add br# up type bridge", "link set port# up master br#", "addr add 10.#.0.1/24 dev br#"} {
			s.IP("lb1", strings.ReplaceAll(line, "#", n))
		}
	}
	s.Configured("lb1", rig.OnePool+`backends = ["192.168.42.21:80 nocheck", "10.1.0.2:80 nocheck", "10.2.0.2:80 nocheck"]`)
	s.UntilOwnedBy("lb1")
	s.IP("lb1", "link set port2 down")
	s.IP("lb1", "link set port1 down")
	s.UntilSays("lb1", "status", "its link to the backends, br1, is down") // of two lost links, the last would be named
}
