#!/bin/sh
# Builds Tandem and its image, makes the keys, and starts the site of compose.yaml:
#
#   deploy/docker/up.sh [APPS]      (3)
#
# It needs Go, and Docker on Linux. COMPOSE may name docker-compose in place of Compose v2.
set -eu
cd "$(dirname "$0")"
compose=${COMPOSE:-$(docker compose version > /dev/null 2>&1 && echo docker compose || echo docker-compose)}
CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags "-s -w" -o tandem ../../cmd/tandem
docker build -q -t tandem .
[ -e keys/gossip.key ] || docker run --rm -v "$PWD/keys:/keys" -w /keys tandem keygen
$compose -f compose.yaml up -d --build --remove-orphans --scale "web=${1:-3}"
cat << END

The site is http://172.30.42.42/, and its status page http://172.30.42.42:1936/.
This ends it: $compose -f deploy/docker/compose.yaml down
END
