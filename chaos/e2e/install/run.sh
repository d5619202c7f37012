#!/usr/bin/env bash
# The install drill: packages, docs/start/install.md, and the dashboard and alerts in a real Prometheus.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

trap stop_engine EXIT
need_bed
# The hosts have no network, so the package's dependencies must be there already.
packages=(conntrack curl dpkg-dev e2fsprogs nftables python3)
dpkg -s "${packages[@]}" >/dev/null 2>&1 || apt_install "${packages[@]}"
unpack_tool prometheus prometheus
need_programs
export QUORATE=${QUORATE:-$TARGET/release/quorate}
run_chaos bed --empty "$@" -- python3 -Bu "$ROOT/chaos/install/install.py"
