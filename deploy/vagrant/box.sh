#!/usr/bin/env bash
# Builds the box of the Vagrantfile from Debian's packages, for libvirt on amd64:
#
#   sudo deploy/vagrant/box.sh [FILE [SUITE]]          (dist/debian.box, and bookworm)
#
# It is a small Debian with the stock kernel, its modules and AppArmor. ufw and
# firewalld are installed, and switched off. MIRROR names another mirror than
# mmdebstrap's own. It needs: apt-get install mmdebstrap qemu-utils fdisk vagrant
set -euo pipefail
export LC_ALL=C
umask 022

box=${1:-$(dirname "$0")/../../dist/debian.box}
suite=${2:-bookworm}
gigabytes=8
packages=(
	linux-image-amd64 initramfs-tools zstd grub-pc-bin e2fsprogs
	systemd systemd-sysv udev dbus apparmor kmod procps logrotate
	ifupdown isc-dhcp-client iproute2 iputils-ping netbase nftables ufw firewalld
	openssh-server sudo ca-certificates curl less nano
)

fail() { printf 'box: %s\n' "$*" >&2 && exit 1; }
[[ $EUID == 0 ]] || fail "the files of a system belong to root: sudo $0"
[[ $(uname -m) == x86_64 ]] || fail "this box is for amd64; TANDEM_BOX names another one to the Vagrantfile"
for need in mmdebstrap:mmdebstrap qemu-img:qemu-utils sfdisk:fdisk mke2fs:e2fsprogs ssh-keygen:openssh-client vagrant:vagrant; do
	command -v "${need%:*}" > /dev/null || fail "no ${need%:*} here: apt-get install ${need#*:}"
done

work=$(mktemp -d -p "${TMPDIR:-/var/tmp}")
trap 'rm -rf --one-file-system "$work"' EXIT
chmod 755 "$work" # apt downloads as a user of its own
root=$work/root

# put FILE [MODE] writes the standard input to a file of the system.
put() { install -D -m "${2:-644}" /dev/stdin "$root$1"; }

install_packages() {
	# What only a virtual machine needs to find its disk is unpacked in a moment, even by an emulated processor.
	mkdir -p "$work/early/etc/initramfs-tools/conf.d"
	printf 'MODULES=list\nRESUME=none\n' > "$work/early/etc/initramfs-tools/conf.d/box"
	mkdir -p "$work/early/usr/share/initramfs-tools/modules.d"
	printf '%s\n' virtio_pci virtio_blk ext4 crc32c_generic > "$work/early/usr/share/initramfs-tools/modules.d/box"
	mmdebstrap --variant=minbase --include="${packages[*]}" --setup-hook="cp -r '$work/early/.' \"\$1\"" \
		"$suite" "$root" ${MIRROR:+"$MIRROR"}
}

configure() {
	echo debian | put /etc/hostname
	printf '127.0.0.1 localhost\n::1 localhost\n' | put /etc/hosts
	put /etc/resolv.conf < /dev/null # not that of this machine
	put /etc/machine-id < /dev/null  # each machine makes its own
	rm -f "$root/var/lib/dbus/machine-id"
	echo 'LABEL=root / ext4 defaults 0 1' | put /etc/fstab
	printf 'auto lo eth0\niface lo inet loopback\niface eth0 inet dhcp\n' | put /etc/network/interfaces
	chroot "$root" systemctl --quiet disable firewalld apt-daily.timer apt-daily-upgrade.timer

	# Each machine makes its own host key, too.
	rm -f "$root"/etc/ssh/ssh_host_*
	echo 'HostKey /etc/ssh/ssh_host_ed25519_key' | put /etc/ssh/sshd_config.d/box.conf
	put /etc/systemd/system/ssh.service.d/box.conf <<- 'END'
		[Service]
		ExecStartPre=
		ExecStartPre=sh -c 'key=/etc/ssh/ssh_host_ed25519_key; test -s $$key || { rm -f $$key && ssh-keygen -q -t ed25519 -N "" -f $$key; }'
	END
}

# Vagrant logs in with the key that all its installations share, and replaces it at the first start.
admit_vagrant() {
	VAGRANT_HOME=$work/vagrant VAGRANT_CHECKPOINT_DISABLE=1 vagrant box list > /dev/null
	chroot "$root" useradd --create-home --shell /bin/bash vagrant
	ssh-keygen -y -f "$work/vagrant/insecure_private_key" | put /home/vagrant/.ssh/authorized_keys 600
	chroot "$root" chown -R vagrant: /home/vagrant
	echo 'vagrant ALL=(ALL) NOPASSWD: ALL' | put /etc/sudoers.d/vagrant 440
}

# The disk is written as a file, with nothing mounted: GRUB's first sector, the table of partitions
# within it, the rest of GRUB, and from 1 MiB on the file system. Debian keeps /vmlinuz at its newest kernel.
write_disk() {
	put /boot/box.cfg <<- 'END'
		linux (hd0,msdos1)/vmlinuz root=LABEL=root ro net.ifnames=0 console=ttyS0 quiet
		initrd (hd0,msdos1)/initrd.img
		boot
	END
	chroot "$root" grub-mkimage -O i386-pc -c /boot/box.cfg -p '(hd0,msdos1)/boot' biosdisk part_msdos ext2 linux > "$work/core.img"
	cat "$root/usr/lib/grub/i386-pc/boot.img" "$work/core.img" > "$work/disk"
	truncate -s "${gigabytes}G" "$work/disk"
	echo 'start=2048, type=83, bootable' | sfdisk --quiet --wipe never "$work/disk"
	mke2fs -q -F -t ext4 -L root -d "$root" -E offset=$((1 << 20)) "$work/disk" "$((gigabytes * 1024 - 1))M"
	qemu-img convert -f raw -O qcow2 "$work/disk" "$work/box.img"
}

install_packages
configure
admit_vagrant
write_disk
printf '{"provider": "libvirt", "format": "qcow2", "virtual_size": %d}\n' "$gigabytes" > "$work/metadata.json"
# A folder that is made here belongs to the user who builds the package into it.
[[ -d $(dirname "$box") ]] || install -d -o "${SUDO_UID:-0}" -g "${SUDO_GID:-0}" "$(dirname "$box")"
tar -C "$work" -cf "$box.new" metadata.json box.img
mv "$box.new" "$box"
realpath "$box"
