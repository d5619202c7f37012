#!/usr/bin/env bash
# Runs one systemd-nspawn machine until it powers off: boot.sh DIRECTORY LAB NAME [NSPAWN_OPTION]…
# LAB is the network namespace with the bridge. The caller provides a private mount namespace.
set -euo pipefail

directory=$1
lab=$2
name=$3
shift 3
namespace=$lab-$name
# The exit status of systemd-nspawn --keep-unit when the machine reboots.
REBOOT=133

for hierarchy in /sys/fs/cgroup/{,unified,systemd}; do
    [[ -e $hierarchy/cgroup.procs ]] || continue
    mkdir -p "$hierarchy/$namespace/supervisor"
    echo $$ >"$hierarchy/$namespace/supervisor/cgroup.procs"
done
# The machine gets its own /run/netns, /run/systemd and /run/host, so nothing of it is left on the host.
exec {bridge}<"/run/netns/$lab"
mount -t tmpfs tmpfs /run
in_lab() { nsenter "--net=/proc/$$/fd/$bridge" "$@"; }

status=$REBOOT
while ((status == REBOOT)); do
    # A new network namespace for each boot, because a reboot forgets interfaces, routes and firewall rules.
    ip netns add "$namespace"
    # The namespace inherits this from the host, where Docker has enabled it.
    nsenter "--net=/run/netns/$namespace" sysctl --quiet --write net.ipv4.ip_forward=0
    # After a power cut, the last boot's namespace and its link remain until its sockets have timed out.
    in_lab ip link delete "$name" 2>/dev/null || true
    in_lab ip link add "$name" type veth peer name eth0 netns "$namespace"
    in_lab ip link set "$name" master br0 up
    in_lab ip neighbour flush dev br0
    ip -n "$namespace" link set eth0 address "$(cat "$directory/mac")"
    status=0
    # shellcheck disable=SC2016 # Expanded by the inner shell.
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 bash -c '
        for hierarchy in /sys/fs/cgroup/{,unified,systemd}; do
            [[ -e $hierarchy/cgroup.procs ]] || continue
            [[ ! -d $hierarchy/$0/machine ]] || find "$hierarchy/$0/machine" -depth -type d -delete
            mkdir -p "$hierarchy/$0/machine"
            echo $$ >"$hierarchy/$0/machine/cgroup.procs"
        done
        exec systemd-nspawn "$@"' "$namespace" \
        --boot --directory="$directory/root" --machine="$name" --register=no --keep-unit --console=read-only \
        --resolv-conf=off --link-journal=no --timezone=off --network-namespace-path="/run/netns/$namespace" \
        --capability=CAP_NET_ADMIN,CAP_BPF,CAP_PERFMON --system-call-filter='add_key keyctl bpf pidfd_getfd' \
        --bind=/dev/net/tun \
        --bind="$directory/docker:/var/lib/docker" --bind="$directory/containerd:/var/lib/containerd" "$@" {bridge}<&- || status=$?
    in_lab ip link delete "$name" || true
    ip netns delete "$namespace"
done
