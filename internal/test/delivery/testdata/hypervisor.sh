#!/bin/sh
# Runs a libvirt of its own: hypervisor.sh FOLDER, as process 1 of new mount, network and process
# namespaces. Its sockets, bridges, firewall rules and machines are invisible outside, and end with it.
set -eu
[ $$ = 1 ] || { echo "hypervisor.sh must be process 1 of its own namespaces" >&2 && exit 1; }

mount -t sysfs sysfs /sys # shows this network, and no control groups
mount -t tmpfs tmpfs /run
for folder in /etc/libvirt /var/lib/libvirt /var/log/libvirt /var/cache/libvirt; do
	mkdir -p "$1$folder"
	mount --bind "$1$folder" "$folder"
done
mkdir -p /var/lib/libvirt/images
cat > /etc/libvirt/qemu.conf << END
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
cgroup_controllers = []
namespaces = []
END
echo 'auth_unix_rw = "none"' > /etc/libvirt/libvirtd.conf
ip link set lo up

virtlogd --daemon
libvirtd --daemon
virsh --connect qemu:///system version > /dev/null
echo ready
exec > /dev/null
while :; do sleep 3600 & wait; done # as process 1 it collects orphans
