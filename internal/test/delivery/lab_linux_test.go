package delivery

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

// labDesk returns a bare system with Docker's client, Debian's docker-compose 1.29, and a clone. The clone's folder has
// the same name on this machine. That is necessary because the commands use this machine's Docker Engine, to which keys
// and sockets are folders of the host.
func labDesk(t *testing.T) (d *desk, folder string) {
	t.Helper()
	need(t, "docker", "docker.io")
	if _, err := command("", nil, "docker", "version"); err != nil {
		testenv.Missing(t, "Docker Engine, running, for this user: %v", err)
	}
	labNetworkIsFree(t)
	client, err := exec.LookPath("docker")
	if err == nil {
		client, err = filepath.EvalSymlinks(client)
	}
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "tandem-lab-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	folder = filepath.Join(dir, "tandem")
	clone(t, folder)
	d = newDesk(t, "desk", "/run/docker.sock", client, dir)
	d.env = append(d.env, "COMPOSE_PROJECT_NAME="+filepath.Base(dir))
	return d, folder
}

// labNetworkIsFree fails the test if Docker already has the lab's network: only one site can be up at a time.
func labNetworkIsFree(t *testing.T) {
	t.Helper()
	// From deploy/docker/compose.yaml.
	const subnet = "172.30.42.0/24"
	// If a network has just gone, this command fails, but still lists the others.
	taken, _ := command("", nil, "sh", "-c", `docker network inspect -f '{{.Name}} {{range .IPAM.Config}}{{.Subnet}} {{end}}' $(docker network ls -q)`)
	for line := range strings.Lines(taken) {
		if name, subnets, _ := strings.Cut(strings.TrimSpace(line), " "); slices.Contains(strings.Fields(subnets), subnet) {
			t.Fatalf("Docker's network %s has %s already: another site of the lab is up (by hand, or a run of internal/test/bench docker); take it down first, or wait for its end", name, subnet)
		}
	}
}

// keepImages restores the names of images that this test replaces.
func keepImages(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		before, _ := command("", nil, "docker", "image", "inspect", "-f", "{{.Id}}", name)
		t.Cleanup(func() {
			if now, _ := command("", nil, "docker", "image", "inspect", "-f", "{{.Id}}", name); now == before {
				return
			}
			run(t, "", nil, "docker", "rmi", "-f", "--no-prune="+strconv.FormatBool(strings.TrimSpace(before) != ""), name)
			if before = strings.TrimSpace(before); before != "" {
				run(t, "", nil, "docker", "tag", before, name)
			}
		})
	}
}

// The Compose site starts, and the demo shows what faults cost it. A stop must not cost anything, so no other test runs at
// the same time.
func TestTheDockerSiteFailsOver(t *testing.T) {
	asked(t)
	d, folder := labDesk(t)
	keepImages(t, "tandem-app", "tandem")
	do := func(line string) (string, error) { return d.try(folder, line) }
	t.Cleanup(func() {
		if _, err := do("deploy/docker/compose.sh down -v --remove-orphans -t 1 2>&1"); err != nil {
			t.Error(err)
		}
	})
	if out, err := do("deploy/docker/up.sh 4 2>&1; " + onLocalhost + "; curl -sSf http://172.30.42.42/; test -S deploy/docker/run/lb1/control.sock"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out, err := do(buildAsUser); err != nil {
		t.Errorf("a user who is not root cannot build beside the keys: %v\n%s", err, out)
	}
	// Like a Mac, the new network namespace has no route to the site.
	out, err := do("unshare --net deploy/demo/failover.sh docker stop kill pause; " + onLocalhost)
	if err != nil {
		t.Fatal(err)
	}
	t.Log("\n" + out)
	failoverShown(t, out)
	for _, step := range []string{"stop", "kill"} {
		logs, err := filepath.Glob(filepath.Join(folder, "logs", step, filepath.Base(filepath.Dir(folder))+"?*.log"))
		if err != nil || len(logs) != 7 {
			t.Errorf("%s: logs of %q, want those of seven containers (%v)", step, logs, err)
		}
		for file, want := range map[string]string{"docker-ps": "tandem-app", "members": "lb1", "backends": "172.30.42.", "haproxy.cfg": "server "} {
			data, err := os.ReadFile(filepath.Join(folder, "logs", step, file))
			if err != nil || !strings.Contains(string(data), want) {
				t.Errorf("logs/%s/%s has no %q (%v):\n%s", step, file, want, err, data)
			}
		}
	}
	t.Run("mishaps", func(t *testing.T) {
		testenv.ForFullCI(t)
		if out, err := do(interruptPause); err != nil {
			t.Errorf("an interrupted step has left its balancer paused, or its client running: %v\n%s", err, out)
		}
		for _, c := range smallImageCases {
			if out, _ := do("cd deploy/docker; exec 2>&1; " + c.script); !strings.Contains(out, c.want) {
				t.Errorf("%s\nwant %q, got:\n%s", c.script, c.want, out)
			}
		}
	})
}

// onLocalhost asks for the site and its status page once, as a browser on any host does.
const onLocalhost = "curl -sSf http://localhost:19380/; curl -sSf -o /dev/null http://localhost:19360/"

// smallImageCases are what a new user tries in the site of the small image, and what they are told.
var smallImageCases = []struct{ script, want string }{
	{
		// Another project has the lab's name.
		`mkdir ../shop; echo 'services: {db: {image: tandem, network_mode: none}}' > ../shop/compose.yaml
shop() { docker-compose -f ../shop/compose.yaml "$@"; }
shop up --no-start; ./up.sh || echo "refused, with $(shop ps -q db | wc -l) db left"; shop rm -f db`,
		"refused, with 1 db left",
	},
	{
		`sed -i '$a [[hook]]\nevents = ["user"]\ncommand = ["/etc/tandem/scale.sh"]\nuser = "root"' tandem.toml
./compose.sh exec -T lb1 tandem reload`,
		`its interpreter "/bin/sh" is missing`,
	},
	{
		`sed -i '$a [[template]]\nsource = "/etc/tandem/Dockerfile"\ntarget = "/etc/out"' tandem.toml
./compose.sh exec -T lb1 tandem reload`,
		"/etc: read-only file system; under systemd, give the unit ReadWritePaths=/etc",
	},
	{"./compose.sh run --rm -T --user 1000:1234 web", "on the host, let this container's group read the file that is mounted here: sudo chgrp 1234 FILE"},
	{
		`git checkout tandem.toml; echo mounted > ../outside; echo beside > inside
echo 'services: {lb1: {volumes: ["../outside:/etc/tandem/pages/outside:ro"]}}' > override.yaml; ./compose.sh -f override.yaml up -d -t 1 lb1
timeout 60 sh -c 'until ./compose.sh exec -T lb1 tandem reload; do :; done'
for file in pages/outside inside; do ./compose.sh exec -T lb1 tandem template render /etc/tandem/$file; done`,
		"mounted\nbeside\n",
	},
	{
		`sed -i 's,".:/etc/tandem","./tandem.toml:/etc/tandem/tandem.toml:ro",' compose.yaml; ./compose.sh up -d -t 1 lb1
timeout 60 sh -c 'until ./compose.sh exec -T lb1 tandem reload; do :; done'
sed -i s/30s/20s/ tandem.toml; ./compose.sh exec -T lb1 tandem reload`,
		"was replaced on the host",
	},
	{
		// With a file in the place of their folder, the host can hold no sockets.
		`./compose.sh down -t 1; git checkout .; rm -r run; touch run; TANDEM_SITE_PORT=19381 ./up.sh 1`,
		"The site is http://localhost:19381/",
	},
	{"./compose.sh up -d --scale web=2; ./compose.sh port relay 80", "127.0.0.1:19381\n"},
	{
		// The site takes the port of the status page.
		"TANDEM_SITE_PORT=19360 ./up.sh 1 && ./compose.sh up -d --scale web=2 && echo it serves and scales",
		"it serves and scales",
	},
}

// buildAsUser builds the image as an ordinary member of Docker's group.
const buildAsUser = `chmod 755 .. && setpriv --reuid 65534 --regid "$(stat -c %g /run/docker.sock)" --clear-groups \
	env HOME=/nonexistent docker build -q -t tandem deploy/docker 2>&1`

// interruptPause ends the failover script while a balancer is paused, and fails if that stays paused or the client stays.
const interruptPause = `paused() { docker ps -q -f status=paused -f "name=$COMPOSE_PROJECT_NAME" | grep -q .; }
deploy/demo/failover.sh docker pause &
until paused; do kill -0 $! || exit; sleep 0.2; done
kill $!
wait
! paused && ! docker ps -a -q -f "name=$COMPOSE_PROJECT_NAME-client" | grep .`

// failoverRow matches a line of the table that deploy/demo/failover.sh prints.
var failoverRow = regexp.MustCompile(`(?m)^(stop|kill|pause|disconnect) +(lb\d) → (lb\d)(?: → lb\d)? +(\d+) +(\d+) of (\d+) *\r?$`)

// failoverShown checks the table for a stop, a kill and a pause.
func failoverShown(t *testing.T, out string) {
	t.Helper()
	rows := failoverRow.FindAllStringSubmatch(out, -1)
	if len(rows) != 3 {
		t.Fatalf("it has printed %d rows, want stop, kill and pause", len(rows))
	}
	for _, row := range rows {
		if row[2] == row[3] || row[6] == "0" {
			t.Errorf("nothing has moved, or nobody has asked: %q", row[0])
		}
	}
	if outage, _ := strconv.Atoi(rows[2][4]); outage >= 1000 {
		t.Errorf("a pause shows the client's timeout, and not the takeover: %q", rows[2][0])
	}
	if rows[0][5] != "0" {
		t.Errorf("a stop has cost requests: %q", rows[0][0])
	}
}
