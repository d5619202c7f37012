#!/usr/bin/env bash
# Runs a drill of this directory: run.sh scheduling [FEATURE…] | soak [OPTION…]. QUORATE names a prebuilt executable.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

case ${1-} in
    scheduling) script=features.py ;;
    soak) script=soak.py ;;
    *) fail "name scheduling or soak" ;;
esac
trap stop_engine EXIT
have python3 || apt_install python3 || fail "python3 is missing and could not be installed"
need_docker
need_programs
QUORATE=${QUORATE:-$TARGET/release/quorate} PYTHONPATH=$ROOT/chaos/ui python3 -B "$ROOT/chaos/scheduling/$script" "${@:2}"
