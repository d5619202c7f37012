#!/usr/bin/env bash
# Packages the arm64 executable, and runs it under qemu-user as one of three managers: arm64.sh --build | [KILL-LEADER OPTION…]
# QUORATE_ARM64 names a prebuilt executable. PAGE_SIZE is the page size in bytes that the manager sees (4096).
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
# shellcheck source=chaos/scripts/architectures.sh
source "$ROOT/chaos/scripts/architectures.sh"

select_architecture arm64
! is_native || fail "this drill compares arm64 with the machine's own architecture: run it on x86-64"
[[ -n ${QUORATE_ARM64:-} ]] || cross_build quick
[[ ${1:-} != --build ]] || exit 0

need_emulator
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
ARCH=arm64 QUORATE=${QUORATE_ARM64:-$TARGET/$TRIPLE/quick/quorate} "$ROOT/config/package/build.sh" "$work"
(cd "$work" && sha256sum --check SHA256SUMS)
dpkg-deb --extract "$work"/quorate_*_arm64.deb "$work/root"
executable=$work/root/usr/bin/quorate

if [[ -n ${PAGE_SIZE:-} ]]; then
    EMULATOR+=(-p "$PAGE_SIZE")
    seen=$("${EMULATOR[@]}" -E LD_SHOW_AUXV=1 "$executable" --version | awk '$1 == "AT_PAGESZ:" { print $2 }')
    [[ $seen == "$PAGE_SIZE" ]] || fail "this QEMU cannot emulate pages of $PAGE_SIZE bytes: use version 7.2, or unset PAGE_SIZE"
fi

# The wrapper makes it unnecessary to register the emulator with the kernel.
printf '#!/usr/bin/env bash\nexec %s "$@"\n' "${EMULATOR[*]@Q} ${executable@Q}" >"$work/quorate-arm64"
chmod +x "$work/quorate-arm64"

# Unoptimised code under an emulator needs slow timers and a light load.
export QUORATE_MANAGER_RAFT__HEARTBEAT=500ms
export QUORATE_MANAGER_RAFT__ELECTION_TIMEOUT=3s,5s
# Restarted managers then load snapshots as well as the log.
export QUORATE_MANAGER_RAFT__SNAPSHOT_EVERY=100
run_chaos kill-leader --mixed-with "$work/quorate-arm64" --runtime docker --lease 30 --writers 2 --rest 200 --probe-interval 500 "$@"
