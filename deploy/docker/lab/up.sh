#!/bin/sh
# Starts the teaching lab of README.md, in place of the site of ../up.sh if that runs.
# It needs Go, curl, and Docker with Compose on Linux. LAB_BASE names another image of Debian 12 to build on.
set -eu
cd "$(dirname "$0")"
../claim.sh tandem tandem-lab tandem-lab-web
../build.sh
echo "Building the teaching image. The first time, that downloads Debian and HAProxy."
docker build -q -t tandem-lab --build-arg LAB_BASE --build-arg "STUDENT_GID=$(id -g)" .
# Apps do not run as root. They read the gossip key as members of this group, which compose.yaml gives them.
docker run --rm -v "$PWD/../keys/gossip.key:/key" --entrypoint sh tandem-lab -c 'chgrp 61900 /key && chmod 640 /key'
chmod -R a+rX balancer collector web # whatever the umask of the clone was
bin/compose up -d --build --remove-orphans --scale web=2 lb1 lb2 collector web
../await.sh http://172.30.42.42/
cat << END

The site is http://172.30.42.42/, and its status page http://172.30.42.42:1936/.
This gives a terminal the lab's commands: export PATH="$PWD/bin:\$PATH"
This ends the lab: compose down -v
END
