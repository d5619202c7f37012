#!/bin/bash
# Process 1 of a machine. The kernel's command line sets NAME, ADDRESS, GATEWAY and BED, the run's directory on the host.
# With STARTS_NODE=no, the machine boots without Quorate, like a rescue system.
# The root is the machine's own disk. /usr and /etc start out as the host's, and changes to them stay on that disk.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin HOME=/root

mount_root() {
    local root=/mnt
    local directory
    mount -t proc proc /proc
    mount /dev/ubda "$root"
    mkdir -p "$root"/{bed,dev,host,mnt,proc,root,run,srv,sys,tmp,var/{lib/drbd,log,tmp}}
    for directory in usr etc; do
        mkdir -p "$root/$directory" "$root/.layers/$directory"/{upper,work}
        mount -t overlay overlay "$root/$directory" \
            -o "lowerdir=/$directory,upperdir=$root/.layers/$directory/upper,workdir=$root/.layers/$directory/work"
    done
    for directory in bin lib lib64 sbin; do ln -sfn "usr/$directory" "$root/$directory"; done
    ln -sfn /run "$root/var/run"
    ln -sfn /run/lock "$root/var/lock"
    # Writes to hostfs reach the host at once, so the logs there survive a power cut.
    mount -t hostfs hostfs "$root/bed" -o "$BED"
    mount -t devtmpfs devtmpfs "$root/dev"
    mount -t proc proc "$root/proc"
    cd "$root"
    pivot_root . host
    cd /
    umount --lazy /host
}

mount_kernel_file_systems() {
    mkdir -p /dev/pts /dev/shm
    mount -t devpts devpts /dev/pts
    mount -t sysfs sysfs /sys
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount -t tmpfs tmpfs /dev/shm
    mount -t tmpfs tmpfs /tmp
    mount -t tmpfs -o mode=755 tmpfs /run
    mount --make-rshared /
    mkdir /run/lock
    ln -s /proc/self/fd /dev/fd
}

# Replaces what /etc has inherited from the host.
personalize() {
    rm -rf /etc/{docker,quorate,fstab,hostname,hosts,machine-id,resolv.conf} /etc/drbd.d/*.res
    mkdir /etc/docker /etc/bed
    # At this level, the log has the time of each API request.
    echo '{"debug": true}' >/etc/docker/daemon.json
    echo "$NAME" >/etc/hostname
    echo "127.0.0.1 localhost $NAME" >/etc/hosts
    echo "nameserver 127.0.0.1" >/etc/resolv.conf
    tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    sync
}

mount_root
mount_kernel_file_systems
[[ -d /etc/bed ]] || personalize
hostname "$NAME"
ip link set lo up
ip address add "$ADDRESS/24" dev vec0
ip link set vec0 up
ip route add default via "$GATEWAY"
ulimit -n 65536

dockerd >>"/bed/logs/$NAME.docker.log" 2>&1 &
[[ ! -e /etc/bed/enrolled || $STARTS_NODE == no ]] || /bed/guest/node.sh start
socat TCP-LISTEN:23,fork,reuseaddr EXEC:/bed/guest/command.sh,nofork &
wait
