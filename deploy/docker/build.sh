#!/bin/sh
# Builds Tandem and its image, finds a place for the control sockets, and makes the keys if there are none.
set -eu
cd "$(dirname "$0")"
arch=$(docker version -f '{{.Server.Arch}}')
echo "Compiling Tandem. The first time, that takes some minutes; Go lists each package as it gets to it."
export CGO_ENABLED=0 GOOS=linux GOARCH="$arch"
# Go reuses only what it has compiled with the same flags. Those of deploy/release are the quickest, unless the cache has
# only what was compiled without flags, as after the README's demo.
is_cached() { [ "$(go list "$@" -f '{{.Stale}}' encoding/json)" = false ]; }
set -- -trimpath -gcflags=all=-dwarf=false
if is_cached && ! is_cached "$@"; then set --; fi
go build -v "$@" -ldflags "-s -w" -o tandem ../../cmd/tandem
echo "Building the image."
docker build -q -t tandem .

# Docker would create these folders as root, and then only root could empty them. A balancer lacks root's right to write
# anywhere, so its folder is open to all, inside one that keeps the host's other users out.
mkdir -p keys
if [ ! -e run ] && [ "$(id -u)" != 0 ]; then
	mkdir -m 744 run # another user's 'docker build' must be able to list it
	mkdir -m 1777 run/lb1 run/lb2
fi

# A folder that is shared with the engine's virtual machine may refuse a socket, or its chmod. An agent tries both, and ends.
holds_sockets() {
	[ "$(uname)" = Linux ] && docker run --rm --network none -v "$PWD/run:/run/tandem" tandem \
		agent --socket /run/tandem/probe.sock --pool probe --port 1 --join 127.0.0.1:1 --advertise 127.0.0.1 \
		--restart never -- /usr/bin/tandem version > /dev/null 2>&1
}
in_volumes=TANDEM_SOCKETS=sockets-
if grep -qsx $in_volumes .env || ! holds_sockets; then
	echo "The control sockets stay in Docker's volumes, as deploy/docker/.env says: this folder cannot hold them."
	grep -qsx $in_volumes .env || printf '\n%s\n' $in_volumes >> .env
fi

[ -e keys/gossip.key ] || docker run --rm -v "$PWD/keys:/keys" -w /keys tandem keygen
