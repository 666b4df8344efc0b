#!/bin/sh
# Makes a machine a client, with the command 'failover': client.sh NAME=ADDRESS…
# That script, its template and the key to the named machines lie in /tmp.
set -eu
command -v curl > /dev/null || { apt-get update && apt-get install -y --no-install-recommends curl; }
lab=/opt/tandem-lab
install -D -m 755 /tmp/failover.sh $lab/deploy/demo/failover.sh
install -D -m 644 /tmp/haproxy.cfg.tmpl $lab/deploy/examples/haproxy.cfg.tmpl
install -m 600 /tmp/client.key $lab/client.key
rm /tmp/client.key
{
	# A machine that is made again has another host key.
	printf '%s\n' "User root" "IdentityFile $lab/client.key" "IdentitiesOnly yes" "BatchMode yes" "ConnectTimeout 60" \
		"StrictHostKeyChecking no" "UserKnownHostsFile /dev/null" "LogLevel ERROR"
	for machine; do
		printf 'Host %s\n\tHostName %s\n' "${machine%=*}" "${machine#*=}"
	done
} > $lab/ssh.config
printf '#!/bin/sh\nexec sudo %s/deploy/demo/failover.sh client "$@"\n' $lab > /usr/local/bin/failover
chmod 755 /usr/local/bin/failover
