#!/usr/bin/env bash
# Runs the benchmarks; results are printed, not asserted. Arguments go to `chaos bench`.
set -euo pipefail
# shellcheck source=chaos/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

need_toolchain
need_etcd
need_strace
trap stop_engine EXIT
need_docker
need_compose
build_release
cd "$ROOT"
cargo run --quiet --release --locked -p quorate-testkit --example compactness
cargo run --quiet --release --locked -p quorate-scheduler --example placements
cargo run --quiet --release --locked -p quorate-orchestrator --example passes
run_chaos bench "$@"
