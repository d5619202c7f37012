#!/usr/bin/env bash
# Builds the programs and runs the demo. Arguments go to `chaos demo` (--exit, --runtime docker|process|auto).
# Without a Docker engine, the demo says so and uses the process runtime.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

trap stop_engine EXIT
need_toolchain
# The demo needs no optimisation, which would take most of its time.
(cd "$ROOT" && cargo build --locked -p quorate -p quorate-chaos)
if [[ " $* " != *"process"* ]]; then
    if start_engine; then "$ROOT/chaos/images.sh" || say "the test image could not be built"; fi
fi
# The demo handles Ctrl-C and stops its cluster; then this script stops the engine it started.
trap '' INT
CHAOS=$TARGET/debug/chaos QUORATE=$TARGET/debug/quorate run_chaos demo "$@"
