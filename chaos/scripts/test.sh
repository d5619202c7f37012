#!/usr/bin/env bash
# Runs stages of stages.toml, or groups of them: test.sh [fast|full|check|STAGE]… See docs/internals/testing.md.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

(($# > 0)) || set -- fast
# Filling the cache of incremental compilation makes a build a third slower, which pays only between edits. A checkout that
# has such a cache keeps using it, because the other setting would compile the workspace again.
if [[ " $* " != *" changed "* ]] && ! compgen -G "$TARGET/debug/incremental/*" >/dev/null; then
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
fi
need_python
need_toolchain
# Stages run side by side, so an engine that one of them started and stopped would be missing for another.
uses_engine=$(python3 -B "$ROOT/chaos/scripts/stages.py" uses-engine "$@")
trap stop_engine EXIT
[[ $uses_engine == no ]] || need_docker
python3 -B "$ROOT/chaos/scripts/stages.py" test "$@"
