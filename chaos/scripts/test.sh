#!/usr/bin/env bash
# Runs stages of stages.toml, or groups of them: test.sh [fast|full|check|STAGE]… See docs/internals/testing.md.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

(($# > 0)) || set -- fast
need_python
need_toolchain
# Stages run side by side, so an engine that one of them started and stopped would be missing for another.
uses_engine=$(python3 -B "$ROOT/chaos/scripts/stages.py" uses-engine "$@")
trap stop_engine EXIT
[[ $uses_engine == no ]] || need_docker
python3 -B "$ROOT/chaos/scripts/stages.py" test "$@"
