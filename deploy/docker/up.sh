#!/bin/sh
# Builds Tandem and its image, makes the keys, and starts the site of compose.yaml:
#
#   deploy/docker/up.sh [APPS]      (3)
#
# It needs Go, curl, and Docker with Compose, on Linux, on macOS or in WSL 2.
# TANDEM_SITE_PORT and TANDEM_STATUS_PORT choose other ports of localhost.
set -eu
cd "$(dirname "$0")"
./claim.sh tandem "${TANDEM_APP_IMAGE:-tandem-app}"
./build.sh

# The ports go to .env, so that later Compose commands leave the relay as it is.
start_relay() {
	others=$(grep -Esv '^RELAY_(SITE|STATUS)_PORT=' .env || true)
	printf '%s\nRELAY_SITE_PORT=%s\nRELAY_STATUS_PORT=%s\n' "$others" "$1" "$2" > .env.new
	mv -f .env.new .env # it may be root's, after a run with sudo
	./compose.sh up --no-start --remove-orphans relay || exit # only the start needs the ports
	./compose.sh up -d relay
}
if ! start_relay "${TANDEM_SITE_PORT:-19380}" "${TANDEM_STATUS_PORT:-19360}"; then
	echo "The relay did not start. In case one of its ports is taken, Docker now chooses free ones."
	start_relay "" ""
fi
./compose.sh up -d --build --remove-orphans --scale "web=${1:-3}"
site=$(./compose.sh port relay 80)
page=$(./compose.sh port relay 1936)
site=http://localhost:${site##*:}/ page=http://localhost:${page##*:}/
# Without apps, only the status page can answer.
if [ "${1:-}" = 0 ]; then ./await.sh "$page"; else ./await.sh "$site"; fi
cat << END

The site is $site, and its status page $page.
Both lead to the VIP, 172.30.42.42.
Keep the site open in a browser, and watch it fail over: deploy/demo/failover.sh docker
This ends it: deploy/docker/compose.sh down
END
