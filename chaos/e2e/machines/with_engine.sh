#!/usr/bin/env bash
# Runs a command of the host against a newer Docker engine: with_engine.sh [--bed] docker26|docker28 classic|containerd COMMAND…
# The engine comes from the machines' root image. It shares private network, mount and PID namespaces with the command, and
# has the standard socket there. Unlike in an nspawn machine, it gets the host's cgroup controllers.
# With --bed, no engine is started: the hosts of the command's test beds run that version and store instead.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

IMAGE=${QUORATE_MACHINES:-$TARGET/machines}/image
SELF=$ROOT/chaos/e2e/machines/with_engine.sh

# Runs the engine in its own root, where the directories that tests mount have the same paths as outside.
engine() {
    local work=$1 layer=$2 store=$3 path
    local root=$work/root
    mkdir "$root" "$work/upper" "$work/overlay"
    mount -t overlay overlay -o "lowerdir=$IMAGE/$layer:$IMAGE/base,upperdir=$work/upper,workdir=$work/overlay" "$root"
    for path in /dev /proc /run /sys /tmp "$work/data"; do
        mkdir -p "$root$path"
        mount --rbind "$path" "$root$path"
    done
    mkdir -p "$root/etc/docker" "$root/host"
    printf '{"features": {"containerd-snapshotter": %s}}' "$([[ $store == containerd ]] && echo true || echo false)" \
        >"$root/etc/docker/daemon.json"
    rm "$root/etc/resolv.conf"
    : >"$root/etc/resolv.conf"
    cd "$root"
    pivot_root . host
    umount --lazy /host
    mount --make-rshared /
    PATH=/usr/sbin:/usr/bin exec dockerd --data-root "$work/data" --cgroup-parent "/${work##*/}" --exec-opt native.cgroupdriver=cgroupfs
}

# The first process of the namespaces. Its exit ends the engine and every container.
session() {
    local work=$1 layer=$2 store=$3
    shift 3
    ip link set lo up
    mount -t tmpfs -o noexec,nosuid,nodev,mode=755 tmpfs /run
    mount -t tmpfs -o noexec,nosuid,nodev tmpfs /dev/shm
    unset DOCKER_HOST DOCKER_CONTEXT
    unshare --mount "$SELF" --engine "$work" "$layer" "$store" >"$work/log" 2>&1 &
    ENGINE_PID=$!
    until engine_settled; do sleep 0.2; done
    engine_ready || fail "the engine did not start: $(tail -n 20 "$work/log")"
    say "Docker $(docker info --format '{{.ServerVersion}}, {{.Driver}}, cgroup v{{.CgroupVersion}}'), $store image store"
    docker load --quiet --input "$work/image.tar" >/dev/null
    "$@"
}

remove() {
    find /sys/fs/cgroup -depth -type d -path "*/${1##*/}*" -delete || true
    remove_tree "$1"
}

# The hosts of a test bed search /usr/local/sbin first. Only the command sees the mount.
exec_with_programs() {
    local layer=$1
    local store=$2
    shift 2
    need_commands patchelf
    "$ROOT/chaos/e2e/machines/image.sh" "$IMAGE" "$layer-programs"
    export BED_CONTAINERD_STORE=""
    [[ $store == classic ]] || BED_CONTAINERD_STORE=all
    # shellcheck disable=SC2016 # Expanded by the inner shell.
    exec unshare --mount sh -c 'mount --bind -o ro "$0" /usr/local/sbin && exec "$@"' "$IMAGE/$layer-programs" "$@"
}

for_bed=""
if [[ ${1:-} == --bed ]]; then
    for_bed=yes
    shift
fi
case ${1:-}:${2:-} in
    --engine:*) engine "${@:2}" ;;
    --session:*) session "${@:2}" ;;
    docker2[68]:classic | docker2[68]:containerd)
        ((EUID == 0)) || fail "the engine needs namespaces and mounts: run this as root"
        have mmdebstrap || apt_install mmdebstrap debian-archive-keyring || fail "mmdebstrap could not be installed"
        "$ROOT/chaos/e2e/machines/image.sh" "$IMAGE" base "$1"
        [[ -z $for_bed ]] || exec_with_programs "$@"
        directory=$(mktemp -d /var/tmp/quorate-engine-XXXXXX)
        trap 'stop_engine; remove "$directory"' EXIT
        # The namespaces have no network, so the host's engine builds the test image.
        need_docker
        docker save --output "$directory/image.tar" quorate-test/busybox:1
        mkdir "$directory/data"
        unshare --mount --net --pid --fork --kill-child --mount-proc "$SELF" --session "$directory" "$@"
        ;;
    *) fail "usage: chaos/e2e/machines/with_engine.sh [--bed] docker26|docker28 classic|containerd COMMAND…" ;;
esac
