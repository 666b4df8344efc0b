#!/bin/sh
# Builds Tandem and its image, makes the keys, and starts the site of compose.yaml:
#
#   deploy/docker/up.sh [APPS]      (3)
#
# It needs Go, and Docker with Compose on Linux.
set -eu
cd "$(dirname "$0")"
./build.sh
./compose.sh up -d --build --remove-orphans --scale "web=${1:-3}"
cat << END

The site is http://172.30.42.42/, and its status page http://172.30.42.42:1936/.
This ends it: deploy/docker/compose.sh down
END
