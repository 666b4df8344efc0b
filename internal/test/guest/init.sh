#!/bin/sh
# The first process of a guest. The host judges by the last line that it prints.
export PATH=/usr/sbin:/usr/bin HOME=/root TANDEM_E2E_BINARY=/usr/bin/tandem
mkdir -p /proc /sys /dev /run /tmp /root /var
chmod 1777 /tmp
ln -s /run /var/run
/bin/busybox --install -s /usr/bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
ln -s /proc/self/fd /dev/fd
printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' > /etc/passwd
printf 'root:x:0:\ndaemon:x:1:\nnogroup:x:65534:\n' > /etc/group
echo '127.0.0.1 localhost' > /etc/hosts
hostname guest
ip link set lo up
prlimit --pid $$ --nofile=524288 # as under systemd
uname -srm

result=passed
# run FOLDER COMMAND…
run() {
	if (cd "/src/$1" && shift && "$@" < /dev/null); then
		echo "ok   $1"
	else
		echo "FAIL $1"
		result=failed
	fi
}
# shellcheck source=/dev/null
. /job
echo "guest: $result"
stty sane # waits until the console has sent everything
reboot -f
