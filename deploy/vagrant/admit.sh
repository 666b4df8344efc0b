#!/bin/sh
# Lets the client's failover script log in to a machine: admit.sh PUBLIC-KEY
set -eu
install -d -m 700 /root/.ssh
grep -qsxF "$1" /root/.ssh/authorized_keys || echo "$1" >> /root/.ssh/authorized_keys
