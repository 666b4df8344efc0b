#!/bin/sh
# Starts as many web apps as min_backends asks for. 'tandem watch pool-below-minimum' runs it.
set -eu
[ "$TANDEM_POOL" = web ] || exit 0
exec "$(dirname "$0")/bin/compose" up -d --no-recreate --scale "web=$TANDEM_WANTED" web
