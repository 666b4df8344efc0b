#!/usr/bin/env bash
# Makes a container image of each binary that 'go run ./deploy/release' has built:
#
#   deploy/image.sh [DIRECTORY]      (dist)
#
# The images are named tandem:VERSION-ARCHITECTURE. Each is also saved beside its
# binary, for 'docker load', and added to SHA256SUMS.
set -euo pipefail
dockerfile=$(realpath "$(dirname "$0")/docker/Dockerfile")
# An attestation turns an image into a list of images, which 'docker manifest create' refuses.
# Docker 29 adds one by default. Older builders ignore this variable, but would refuse a flag.
export BUILDX_NO_DEFAULT_ATTESTATIONS=1
cd "${1:-dist}"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

for binary in tandem_*_linux_*; do
	IFS=_ read -r _ version _ architecture <<< "$binary"
	image=tandem:${version//+/_}-$architecture # a tag may have no plus sign
	archive=tandem_${version}_$architecture.image.tar.gz
	cp "$binary" "$context/tandem"
	docker build --quiet --platform "linux/$architecture" --file "$dockerfile" --tag "$image" "$context" > /dev/null
	docker save "$image" | gzip -n > "$archive"
	sha256sum -- "$archive" >> SHA256SUMS
	printf '%s\n' "$PWD/$archive"
done
