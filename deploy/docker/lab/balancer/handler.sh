#!/bin/sh
# A handler as for Serf: the event is in SERF_EVENT, and each member is a line of the input.
while read -r name address role _; do
	echo "$(date +%T) $SERF_EVENT $name $address $role"
done >> /tmp/members.log
