#!/bin/sh
# Starts HAProxy with the new file. The one before, if there is one, finishes its requests and ends.
old=$(cat /tmp/haproxy.pid 2> /dev/null)
exec haproxy -D -f /tmp/haproxy.cfg -p /tmp/haproxy.pid ${old:+-sf "$old"}
