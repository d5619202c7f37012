#!/usr/bin/env bash
# Records the golden data of a release in the test bed: chaos/golden/record.sh EXECUTABLE. Needs root. See README.md.
# CHAOS names a prebuilt harness.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

released=$(realpath "${1:?usage: chaos/golden/record.sh EXECUTABLE}")
out=$ROOT/chaos/golden/$("$released" --version | cut -d ' ' -f 2)
[[ -d $out/jobs && -d $out/compose ]] || fail "put the job files and Compose projects of this release in $out first"
[[ ! -e $out/SHA256SUMS ]] || fail "$out is already recorded; golden data is never regenerated"

trap stop_engine EXIT
need_bed
need_registry
need_commands age-keygen:age zstd restic mkfs.ext4:e2fsprogs git bwrap:bubblewrap knotd:knot /usr/sbin/keepalived:keepalived
[[ -n ${CHAOS:-} ]] || need_programs
export QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT=100 QUORATE_AGENT_PRESSURE__DISK_FREE=0B
export QUORATE=$released PYTHONPATH=$ROOT/chaos
# Each recorder writes its archive last, so a run after a failure repeats only what is missing.
if [[ ! -e $out/data.tar.zst ]]; then
    run_chaos bed --empty --managers 1 --agents 1 -- python3 -B "$ROOT/chaos/golden/record.py" "$out"
fi
if [[ ! -e $out/synchronous.tar.zst ]]; then
    need_kernels
    python3 -B "$ROOT/chaos/golden/synchronous.py" "$out"
fi

cd "$out"
sums=$(find . -type f -printf '%P\n' | LC_ALL=C sort | xargs sha256sum)
printf '%s\n' "$sums" >SHA256SUMS
say "recorded $out; pin this checksum in the tests: $(sha256sum SHA256SUMS)"
