#!/usr/bin/env bash
# Turns new network, mount and UTS namespaces into a test-bed host, then keeps them alive: host.sh NAME DIRECTORY
# Started by host.rs and e2e/harness/power.py. Whatever the host writes to /etc and /var/lib lands below DIRECTORY.
set -euo pipefail
name=$1
dir=$2

for kind in net mnt uts; do
    if [[ $(readlink "/proc/$$/ns/$kind") == "$(readlink "/proc/$PPID/ns/$kind")" ]]; then
        echo "a host needs its own $kind namespace" >&2
        exit 1
    fi
done

mkdir -p "$dir"/{etc,.overlay,var/lib,root}
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/.overlay" /etc
mount --bind "$dir/var/lib" /var/lib
# This also hides the machine's Docker socket and its systemd.
mount -t tmpfs -o mode=755 tmpfs /run
mount --make-rshared /

hostname "$name"
if [[ -e $dir/etc/machine-id ]]; then
    # The host boots again. Hosts share a kernel, whose boot ID would not change.
    cat /proc/sys/kernel/random/uuid >/run/boot_id
    mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
else
    rm -rf /etc/{docker,quorate,hostname,hosts,machine-id,resolv.conf}
    echo "$name" >/etc/hostname
    echo "127.0.0.1 localhost $name" >/etc/hosts
    tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    echo "nameserver 127.0.0.1" >/etc/resolv.conf
fi

ip link set lo up
# As on a real Docker host. A new namespace forwards everything, which would hide missing rules.
iptables -w -P FORWARD DROP
echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter

echo ready
exec sleep infinity
