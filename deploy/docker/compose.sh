#!/bin/sh
# Runs Compose on the site of compose.yaml, from any folder:
#
#   deploy/docker/compose.sh down
#
# It uses the command in COMPOSE, or else Compose v2, or else docker-compose.
# The project is tandem-lab, unless COMPOSE_PROJECT_NAME names another.
set -eu
cd "$(dirname "$0")"
# shellcheck source=deploy/docker/project.sh
. ./project.sh
compose=${COMPOSE:-$(docker compose version > /dev/null 2>&1 && echo docker compose || echo docker-compose)}
exec $compose -f compose.yaml "$@"
