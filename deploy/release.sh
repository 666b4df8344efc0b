#!/bin/sh
# Builds the binaries and packages of a release, by 'go run ./deploy/release', from any folder:
#
#   deploy/release.sh [--no-deb] [DIRECTORY [ARCHITECTURE…]]      (dist, and amd64 arm64)
#
# --no-deb builds only the binaries.
set -eu
umask 022
for arg; do
	case $arg in
	-h | --help) exec sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0" ;;
	esac
done
flag=
if [ "${1:-}" = --no-deb ]; then
	flag=--no-packages && shift
fi
out=${1:-dist}
[ $# -eq 0 ] || shift
case $out in
/* | -*) ;;
*) out=$PWD/$out ;;
esac
cd "$(dirname "$0")/.."
unset GOOS GOARCH
exec go run ./deploy/release ${flag:+"$flag"} "$out" "$@"
