#!/usr/bin/env bash
# Installs and builds what a drill needs, and runs it: chaos/drill.sh balance --laps 2. scripts/stages.toml lists the drills.
# CHAOS and QUORATE name prebuilt executables.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/scripts/lib.sh"

(($# > 0)) || fail "name a drill, for example: chaos/drill.sh balance"
need_python
exec python3 -B "$ROOT/chaos/scripts/stages.py" drill "$@"
