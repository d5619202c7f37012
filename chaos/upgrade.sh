#!/usr/bin/env bash
# Runs the upgrade drill from release 0.1.0 to this checkout. Arguments go to `chaos upgrade`.
# CHAOS and QUORATE name prebuilt executables of this checkout, QUORATE_RELEASED one of the release.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/scripts/lib.sh"

trap stop_engine EXIT
released=$("$ROOT/chaos/scripts/released.sh" 0.1.0)
need_programs
need_docker
run_chaos upgrade --from "$released" "$@"
