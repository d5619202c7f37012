#!/usr/bin/env bash
# Runs test stages, or groups of them, and stops at the first failure: chaos/test.sh [fast|full|check|STAGE]…
# The stages are defined in stage.sh and described in docs/internals/testing.md.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

lints=(format shell python layout javascript proto alerts clippy client)
fast=("${lints[@]}" build tests smoke compose-quick)
full=("${fast[@]}" fresh-seeds rustdoc simulation fuzz-parsers client-macos
    release demo walkthrough ui kill-leader foreign kill-agents watch overload pause recover balance
    upgrade upgrade-stack scheduling deploy engine network compose compose-samples compose-compare compose-stacks application gateway tenants volumes
    secure-kill-leader secure-recover secure-clients install machines docker-versions partition weather disk clock control)

stages=()
for name in "${@:-fast}"; do
    case $name in
        check) stages+=("${lints[@]}" rustdoc) ;;
        fast) stages+=("${fast[@]}") ;;
        full | all) stages+=("${full[@]}") ;;
        *)
            [[ " ${full[*]} " == *" $name "* ]] || fail "unknown stage '$name'; use fast, full, check or any of: ${full[*]}"
            stages+=("$name")
            ;;
    esac
done

trap stop_engine EXIT
need_toolchain
report=""
for name in "${stages[@]}"; do
    say "── $name"
    start=$SECONDS
    status=0
    case $name in tests | smoke | compose-quick | fresh-seeds | demo | walkthrough | kill-leader | kill-agents | recover | upgrade) need_docker ;; esac
    "$ROOT/chaos/stage.sh" "$name" || status=$?
    report+=$(printf '\n%5d s  %s' $((SECONDS - start)) "$name")
    if ((status != 0)); then
        say "$report"
        fail "stage '$name' failed with exit status $status; rerun it with: make test STAGES=$name"
    fi
done
say "$report"
say "all stages passed ($SECONDS s)"
