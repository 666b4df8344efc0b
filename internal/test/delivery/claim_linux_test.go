package delivery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tandem-lb/tandem/internal/test/testenv"
)

func TestTheLabTouchesOnlyWhatIsItsOwn(t *testing.T) {
	t.Parallel()
	testenv.Watch(t, "../../../deploy", "testdata")
	// In a copy of the scripts, a stand-in for Compose prints the project that it would work on.
	const prepare = `PATH="$PWD/testdata/standins:$PATH"; cp -r ../../../deploy/docker/*.sh ../../../deploy/docker/lab "$1"
cd "$1"; unset COMPOSE_PROJECT_NAME; set -a
echo 'echo "works on $COMPOSE_PROJECT_NAME."' > compose; COMPOSE="sh compose"
lab="lb1|compose.yaml|$PWD" shop="db|/shop/docker/compose.yaml|/shop/docker"
both=$(printf '%s\n' "$lab" "$shop")
`
	for _, c := range []struct {
		script, want string
		refuses      bool
	}{
		{`PROJECT=docker CONTAINERS=$shop ./compose.sh down`, "works on tandem-lab.", false},
		{`PROJECT=docker CONTAINERS=$lab ./compose.sh down`, "works on docker.", false},
		{`PROJECT=docker CONTAINERS=$lab ./claim.sh`, "has containers under its old name", true},
		// The volumes of that name may hold the certificates of a site of traefik.yaml.
		{`PROJECT=docker CONTAINERS=$lab ./claim.sh`, "compose.sh down --remove-orphans", true},
		{`VOLUMES=docker_lb1 ./claim.sh; test ! -e .env; ./compose.sh down -v`, "works on tandem-lab.", false},
		{`VOLUMES="docker_lb1 docker_sockets-lb1" ./claim.sh; test ! -e .env`, "'-p tandem-lab'", false},
		// Without the name, a plain 'docker compose down' would hit the shop.
		{`PROJECT=docker CONTAINERS="db|traefik.yaml|/shop/docker" ./claim.sh; cat .env`, "=tandem-lab\n", false},
		{`PROJECT=tandem-lab CONTAINERS="lb1|docker/traefik.yaml,more.yaml|$PWD" ./claim.sh`, "/traefik.yaml.\nTo leave them", true},
		// Root can enter any folder, unless it gives up its capabilities.
		{`mkdir -m 0 closed; [ "$(id -u)" != 0 ] || as="setpriv --bounding-set=-all --inh-caps=-all"
PROJECT=tandem-lab CONTAINERS="lb1|compose.yaml|$PWD/closed/docker" $as ./claim.sh`, "closed/docker/compose.yaml.\nIf that is the lab", true},
		{`PROJECT=tandem-lab CONTAINERS="lb1|compose.yaml|/moved" ./compose.sh down`, "/moved, which is gone", true},
		{`PROJECT=docker CONTAINERS=$both ./compose.sh down`, "docker rm -f lb1 &&", true},
		{`PROJECT=docker CONTAINERS="lb1|traefik.yaml|$PWD" ./compose.sh down`, "works on tandem-lab.", false},
		{`PROJECT=tandem-lab CONTAINERS=$shop ./compose.sh down`, "  db\n", true},
		{`PROJECT=tandem-lab CONTAINERS="db||" ./compose.sh down`, "  db\n", true},
		{`ln -s . link; PROJECT=tandem-lab CONTAINERS=$lab link/compose.sh down`, "works on tandem-lab.", false},
		{`COMPOSE_PROJECT_NAME=Shop PROJECT=shop CONTAINERS=$shop ./compose.sh down`, "  db\n", true},
		{`echo 'COMPOSE_PROJECT_NAME="mine"' > .env; ./claim.sh; ./compose.sh down`, "works on mine.", false},
		{`echo 'COMPOSE_PROJECT_NAME=mine # my lab' > .env; ./claim.sh; ./compose.sh down`, "works on mine.", false},
		{`echo 'export COMPOSE_PROJECT_NAME=mine' > .env; ./claim.sh; ./compose.sh down`, "works on mine.", false},
		{`echo ' COMPOSE_PROJECT_NAME = mine' > .env; ./claim.sh; ./compose.sh down`, "works on mine.", false},
		{`echo 'COMPOSE_PROJECT_NAME=' > .env; ./claim.sh; tail -n 1 .env`, "=tandem-lab\n", false},
		{`echo lb1 > active; SITE=$PWD lab/bin/active`, "No balancer of the lab", true},
		{`NETWORKS="shop fd00::/64 172.30.0.0/16" ./claim.sh`, "shop has 172.30.0.0/16", true},
		{`NETWORKS="shop 172.30.42.252/30" ./claim.sh`, "shop has 172.30.42.252/30", true},
		{`NETWORKS="shop 172.30.41.0/24 172.30.43.0/24" ./claim.sh tandem; cat .env`, "NAME=tandem-lab\n", false},
		{`NETWORKS="tandem-lab_site 172.30.42.0/24" ENTRYPOINT='["/usr/bin/tandem"]' ./claim.sh tandem`, "", false},
		{`ENTRYPOINT=null ./claim.sh tandem`, "not Tandem's", true},
	} {
		out, err := command("", nil, "sh", "-ec", prepare+`eval "$2"`, "sh", t.TempDir(), c.script)
		if (err != nil) != c.refuses || !strings.Contains(fmt.Sprint(out, err), c.want) {
			t.Errorf("%s\nwant %q (refused: %v), got %q, %v", c.script, c.want, c.refuses, out, err)
		}
	}
}
