#!/usr/bin/env bash
# Builds layers of the machines' root file system, unless they are cached: image.sh DIRECTORY LAYER…
#   base      Debian 13 with an SSH server. What Quorate's package depends on or recommends is downloaded, not installed.
#   docker26  Debian 13's Docker, on top of base.
#   docker28  The next Debian release's Docker with the containerd image store, on top of base.
#   kernel    A kernel for the VM, on top of docker26.
#   docker26-programs, docker28-programs
#             That layer's engine and its libraries, which run on any host if they are mounted at /usr/local/sbin.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"
# shellcheck source=config/package/relations.sh
source "$ROOT/config/package/relations.sh"

SELF=$ROOT/chaos/e2e/machines/image.sh
IMAGE=$(realpath --canonicalize-missing "$1")
shift
# Increase this when a layer's contents change, so that cached layers are rebuilt.
REVISION=4
# The machines have no uplink, so the image must hold every package that installing Quorate's asks for.
DOWNLOADED="$DEPENDS, $RECOMMENDS, $SUGGESTS, wireguard-go"
STAMP="$REVISION $DOWNLOADED"
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8

mirror() {
    local found
    # shellcheck disable=SC2016 # The field is apt's, not the shell's.
    found=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Identifier: Packages' | sed -n 1p)
    [[ -n $found ]] || fail "apt has no Debian mirror: run apt-get update on a Debian host"
    printf '%s\n' "$found"
}

# inside ROOT SCRIPT: runs the script in that root, with the host's name resolution and without starting services.
inside() {
    # shellcheck disable=SC2016 # Expanded by the inner shell.
    unshare --mount bash -euc '
        mount -t proc proc "$1/proc"
        mount --rbind /dev "$1/dev"
        mount -t tmpfs tmpfs "$1/run"
        install -D -m 644 /etc/resolv.conf "$1/run/systemd/resolve/stub-resolv.conf"
        mount --bind /etc/hosts "$1/etc/hosts"
        printf "#!/bin/sh\nexit 101\n" | install -m 755 /dev/stdin "$1/usr/sbin/policy-rc.d"
        NEEDRESTART_SUSPEND=1 chroot "$1" sh -euc "$2"
        rm "$1/usr/sbin/policy-rc.d"' - "$1" "$2"
}

base() {
    local root=$IMAGE/base
    local packages=systemd-sysv,dbus,udev,systemd-resolved,libpam-systemd,openssh-server,sudo,needrestart,ufw,firewalld
    packages+=,curl,ca-certificates,iproute2,procps,e2fsprogs,kmod,less,zstd,busybox
    mmdebstrap --mode=root --variant=minbase --keyring="$KEYRING" --include="$packages" \
        --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
        --aptopt='Acquire::Check-Valid-Until "false"' --aptopt='Acquire::Check-Date "false"' \
        --aptopt='Acquire::Languages "none"' --aptopt='APT::Keep-Downloaded-Packages "true"' \
        trixie "$root" "deb $(mirror) trixie main"
    rm -f "$root/etc/hostname" "$root/etc/resolv.conf"
    ln -s ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    : >"$root/etc/machine-id"
    : >"$root/etc/fstab"
    inside "$root" '
        useradd --create-home --shell /bin/bash admin
        useradd --create-home --shell /bin/bash guest
        echo "admin ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/admin
        systemctl enable systemd-networkd systemd-resolved
        systemctl disable firewalld apt-daily.timer apt-daily-upgrade.timer
        apt-get update'
    inside "$root" "apt-get satisfy -y --download-only '$DOWNLOADED'"
}

# layer NAME LOWER SCRIPT: keeps what the script changes in the LOWER layers (an overlay lowerdir) as layer NAME.
layer() {
    local scratch=$IMAGE/$1.scratch
    mkdir -p "$IMAGE/$1" "$scratch/work" "$scratch/root"
    mount -t overlay overlay -o "lowerdir=$2,upperdir=$IMAGE/$1,workdir=$scratch/work" "$scratch/root"
    inside "$scratch/root" "$3"
}

docker26() {
    layer docker26 "$IMAGE/base" 'apt-get install -y --no-install-recommends docker.io docker-cli nftables conntrack drbd-utils \
        wireguard-go wireguard-tools'
}

docker28() {
    layer docker28 "$IMAGE/base" "
        echo 'deb $(mirror) forky main' >/etc/apt/sources.list.d/forky.list
        echo 'APT::Default-Release \"trixie\";' >/etc/apt/apt.conf.d/90release
        apt-get update
        apt-get install -y --no-install-recommends docker.io/forky docker-cli/forky docker-buildx/forky \
            containerd/forky runc/forky tini-static/forky nftables conntrack wireguard-go wireguard-tools
        rm /etc/apt/sources.list.d/forky.list /var/lib/apt/lists/*forky* /var/cache/apt/*.bin
        mkdir -p /etc/docker
        echo '{\"features\": {\"containerd-snapshotter\": true}}' >/etc/docker/daemon.json"
}

# programs LAYER: they are relinked, because dockerd and runc run themselves again and would bypass a wrapper script.
programs() {
    local root=$IMAGE/$1-programs.scratch
    local output=$IMAGE/$1-programs
    local libraries=/usr/local/sbin/lib
    local name path interpreter library
    mkdir -p "$root" "$output/lib"
    mount -t overlay overlay -o "lowerdir=$IMAGE/$1:$IMAGE/base" "$root"
    for name in dockerd docker-proxy containerd containerd-shim-runc-v2 runc; do
        path=$(PATH=/usr/sbin:/usr/bin:/usr/libexec/docker chroot "$root" which "$name")
        chroot "$root" cat "$path" | install -m 755 /dev/stdin "$output/$name"
        # A static executable has none.
        interpreter=$(patchelf --print-interpreter "$output/$name") || continue
        for library in $(chroot "$root" "$interpreter" --list "$path" | grep -o '/[^ ]*'); do
            chroot "$root" cat "$library" | install -m 755 /dev/stdin "$output/lib/${library##*/}"
        done
        patchelf --set-interpreter "$libraries/${interpreter##*/}" "$output/$name"
        patchelf --force-rpath --set-rpath "$libraries" "$output/$name"
    done
}

kernel() {
    # The initial RAM disk gets only the drivers of the VM's disk, which shortens an emulated boot.
    layer kernel "$IMAGE/docker26:$IMAGE/base" '
        mkdir -p /etc/initramfs-tools/conf.d
        printf "MODULES=list\nCOMPRESSLEVEL=1\n" >/etc/initramfs-tools/conf.d/small
        printf "virtio_pci\nvirtio_blk\next4\n" >/etc/initramfs-tools/modules
        apt-get install -y --no-install-recommends initramfs-tools linux-image-cloud-amd64'
}

# build NAME: the layer's mounts and processes are in private namespaces, so they end with the build, however it ends.
build() {
    local log=$IMAGE/$1.log
    say "building the machines' layer $1 (once; log: $log) …"
    rm -f "$IMAGE/$1.done"
    remove_tree "$IMAGE/$1.scratch"
    remove_tree "$IMAGE/$1"
    unshare --mount --propagation private --pid --fork --kill-child --mount-proc "$SELF" "$IMAGE" --unshared "$1" >"$log" 2>&1 ||
        fail "the layer $1 could not be built: $(tail -n 5 "$log")"
    remove_tree "$IMAGE/$1.scratch"
    echo "$STAMP" >"$IMAGE/$1.done"
}

if [[ ${1-} == --unshared ]]; then
    (($$ == 1)) || fail "--unshared is internal to this script"
    if [[ $2 == *-programs ]]; then programs "${2%-programs}"; else "$2"; fi
    exit
fi

mkdir -p "$IMAGE"
for name in "$@"; do
    [[ $name =~ ^(base|docker2[68](-programs)?|kernel)$ ]] || fail "unknown layer '$name'"
    exec {lock}>"$IMAGE/$name.lock"
    flock "$lock"
    [[ $(cat "$IMAGE/$name.done" 2>/dev/null) == "$STAMP" ]] || build "$name"
    exec {lock}>&-
done
