#!/usr/bin/env bash
# Runs the kill-leader, watch and kill-agents drills with ROUNDS faults each.
# Environment: ROUNDS (20), RUNTIME (auto|docker|process|fake), SEED, WRITERS. Further arguments go to `chaos kill-leader`.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

trap stop_engine EXIT
need_programs
case ${RUNTIME:-auto} in
    docker) need_docker ;;
    auto) if engine_ready; then "$ROOT/chaos/images.sh" || true; fi ;;
esac
run_chaos kill-leader --rounds "${ROUNDS:-20}" --runtime "${RUNTIME:-auto}" ${SEED:+--seed "$SEED"} \
    ${WRITERS:+--writers "$WRITERS"} "$@"
run_chaos watch --rounds "${ROUNDS:-20}" ${SEED:+--seed "$SEED"}
run_chaos kill-agents --rounds 3 --faults "${ROUNDS:-20}" --runtime "${RUNTIME:-auto}" ${SEED:+--seed "$SEED"}
