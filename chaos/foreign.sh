#!/usr/bin/env bash
# Tests a real cluster with grpcio, connect-python and curl, across a leader kill.
# Arguments go to `chaos foreign` (--keep). CHAOS and QUORATE name prebuilt executables.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/scripts/lib.sh"

need_foreign
need_programs
run_chaos foreign --python "$VENV/bin/python" "$@"
