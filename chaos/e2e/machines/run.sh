#!/usr/bin/env bash
# The machine test bed: run.sh [drill [STEP]… | vm [STEP]… | lab NAME COMMAND…]. Each has a --help.
# QUORATE_MACHINES names the directory for the cached root image and the machines.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

mode=${1:-drill}
shift || true
export QUORATE_MACHINES=${QUORATE_MACHINES:-$TARGET/machines}

((EUID == 0)) || fail "the machines need namespaces and mounts: run this as root"
missing=()
have python3 || missing+=(python3)
have ip || missing+=(iproute2)
have sysctl || missing+=(procps)
have ssh || missing+=(openssh-client)
have mmdebstrap || missing+=(mmdebstrap debian-archive-keyring)
have systemd-nspawn || missing+=(systemd-container)
if [[ $mode == vm ]]; then
    have qemu-system-x86_64 || missing+=(qemu-system-x86)
    have mke2fs || missing+=(e2fsprogs)
fi
((${#missing[@]} == 0)) || apt_install "${missing[@]}" || fail "these packages could not be installed: ${missing[*]}"

# The machines can pull no image, so they get the test image from a file.
save_test_image() {
    [[ ! -s $QUORATE_MACHINES/busybox.tar ]] || return 0
    trap stop_engine EXIT
    need_docker
    mkdir -p "$QUORATE_MACHINES"
    docker save --output "$QUORATE_MACHINES/busybox.tar" "$TEST_IMAGE"
    stop_engine
}

case $mode in
    drill)
        save_test_image
        exec python3 -Bu "$ROOT/chaos/machines/machine_drill.py" "$@"
        ;;
    vm)
        save_test_image
        exec python3 -Bu "$ROOT/chaos/machines/vm_drill.py" "$@"
        ;;
    lab) exec python3 -B "$ROOT/chaos/machines/interactive.py" "$@" ;;
    *) fail "usage: chaos/machines/run.sh [drill [STEP]… | vm [STEP]… | lab NAME COMMAND…]" ;;
esac
