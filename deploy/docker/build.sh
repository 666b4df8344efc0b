#!/bin/sh
# Builds Tandem and its image, and makes the keys if there are none.
set -eu
cd "$(dirname "$0")"
echo "Building Tandem. The first time, that takes some minutes."
CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags "-s -w" -o tandem ../../cmd/tandem
docker build -q -t tandem .
[ -e keys/gossip.key ] || docker run --rm -v "$PWD/keys:/keys" -w /keys tandem keygen
