#!/usr/bin/env bash
# Builds the programs and runs the demo. Arguments go to `chaos demo` (--exit, --runtime docker|process|auto).
# Without a Docker engine, the demo says so and uses the process runtime.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

trap stop_engine EXIT
build_quick
if [[ " $* " != *"process"* ]]; then
    if start_engine; then "$ROOT/chaos/images.sh" || say "the test image could not be built"; fi
fi
# The demo handles Ctrl-C and stops its cluster; then this script stops the engine it started.
trap '' INT
CHAOS=$TARGET/quick/chaos QUORATE=$TARGET/quick/quorate run_chaos demo "$@"
