#!/usr/bin/env bash
# Converts every Compose project below a directory, and compares the loaded values with `docker compose config`.
# It runs no container. Usage: compose-samples.sh [DIRECTORY]. QUORATE names a prebuilt executable.
set -euo pipefail
samples=${1:+$(realpath "$1")}
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/scripts/lib.sh"

have python3 || apt_install python3
need_compose
need_programs
python3 "$ROOT/chaos/compose_samples.py" "${QUORATE:-$TARGET/release/quorate}" "${samples:-$ROOT/src/compose/tests/projects}"
