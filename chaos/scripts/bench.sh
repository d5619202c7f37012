#!/usr/bin/env bash
# Runs the selected benchmarks, and installs and builds only what they need. Results are printed, not asserted.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

BESIDE_ETCD=(writes syncs reads watches failover elections restart)
HARNESS=(placement "${BESIDE_ETCD[@]}" fleet scale recovery idle repair slow-disk rollout tls authorized agent compose)
IN_PROCESS=(state scheduler orchestrator)
SCRIPTS=(peers network network-map gateway ui)

usage() {
    cat <<END
Usage: make bench BENCH_ARGS="[--parts PART,…] [OPTION…]"

  Harness:     ${HARNESS[*]}
  In process:  ${IN_PROCESS[*]}
  Scripts:     ${SCRIPTS[*]}

The default is everything but network, network-map, gateway and ui; "all" adds them. All scripts but ui need root.
Options go to the harness, or to a script that is the only part. "--parts PART --help" lists them.
QUORATE and CHAOS name prebuilt executables, and QUORATE_RELEASED one of the last release.
END
}

# selected PART…: whether any of them is to run.
selected() {
    local part
    for part; do [[ " ${parts[*]} " != *" $part "* ]] || return 0; done
    return 1
}

run_harness() {
    local baseline extra=()
    if [[ -z $help ]]; then
        if selected "${BESIDE_ETCD[@]}"; then need_etcd; fi
        if selected syncs; then need_commands strace; fi
        if selected agent compose; then need_docker; fi
        if selected compose; then need_compose; fi
        if selected scale recovery idle authorized && [[ $* != *--baseline* ]]; then
            if baseline=$("$ROOT/chaos/scripts/released.sh" --optimized); then
                extra=(--baseline "$baseline")
            elif selected recovery idle authorized; then
                fail "the recovery, idle and authorized benchmarks need the last release"
            else
                say "the last release is not available, so the scale benchmark has no baseline"
            fi
        fi
    fi
    need_programs
    run_chaos bench "${harness[@]/#/--parts=}" "${extra[@]}" "$@"
}

run_example() {
    need_toolchain
    (cd "$ROOT" && cargo run --quiet --release --locked -p "$1" --example "$2")
}

run_part() {
    case $1 in
        state) run_example quorate-testkit compactness ;;
        scheduler) run_example quorate-scheduler placements ;;
        orchestrator) run_example quorate-orchestrator passes ;;
        peers) "$ROOT/chaos/drill.sh" peers "${@:2}" ;;
        network | network-map | gateway | ui) "$ROOT/chaos/drill.sh" "$1-bench" "${@:2}" ;;
    esac
}

list="" help="" options=() harness=() others=()
while (($#)); do
    case $1 in
        --parts) list+=,${2-}; (($# == 1)) || shift ;;
        --parts=*) list+=,${1#*=} ;;
        -h | --help) help=yes; options+=(--help) ;;
        *) options+=("$1") ;;
    esac
    shift
done
list=${list,,}
read -ra parts <<<"${list//,/ }"
[[ -z $list ]] || ((${#parts[@]})) || fail "--parts needs a value; --help lists the parts"
for part in "${parts[@]}"; do
    [[ " all ${HARNESS[*]} ${IN_PROCESS[*]} ${SCRIPTS[*]} " == *" $part "* ]] || fail "unknown part '$part'; --help lists the parts"
done
[[ -n $list ]] || parts=("${HARNESS[@]}" "${IN_PROCESS[@]}" peers)
if selected all; then parts=("${HARNESS[@]}" "${IN_PROCESS[@]}" "${SCRIPTS[@]}"); fi
for part in "${HARNESS[@]}"; do if selected "$part"; then harness+=("$part"); fi; done
for part in "${IN_PROCESS[@]}" "${SCRIPTS[@]}"; do if selected "$part"; then others+=("$part"); fi; done

if ((${#harness[@]} == 0 && ${#others[@]} == 1)) && selected "${SCRIPTS[@]}"; then
    run_part "${others[0]}" "${options[@]}"
    exit
fi
if [[ -n $help ]] && ((${#others[@]})); then
    usage
    exit
fi
((${#harness[@]} || ${#options[@]} == 0)) || fail "${options[0]} needs a part of the harness, or one script as the only part"
trap stop_engine EXIT
if ((${#harness[@]})); then run_harness "${options[@]}"; fi
for part in "${others[@]}"; do
    if [[ -z $list && $part == peers ]] && ((EUID != 0)); then
        say "the comparison with Nomad and Swarm was not run: it needs root"
    else
        run_part "$part"
    fi
done
