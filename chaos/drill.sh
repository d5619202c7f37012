#!/usr/bin/env bash
# Installs what a drill needs and runs it: chaos/drill.sh balance --laps 2, chaos/drill.sh all --minutes 30.
# `chaos --help` lists them. CHAOS and QUORATE name prebuilt executables.
set -euo pipefail
# shellcheck source=chaos/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

(($# > 0)) || fail "name a drill, for example: chaos/drill.sh balance"
trap stop_engine EXIT
case $1 in
    foreign | upgrade) exec "$ROOT/chaos/$1.sh" "${@:2}" ;;
    balance) need_balancers ;;
    deploy | engine) need_bed ;;
    secure)
        need_bed
        if [[ " $* " == *" clients "* ]]; then
            need_balancers
            need_grpcurl
            need_foreign
            PATH=$VENV/bin:$PATH
        fi
        ;;
    control) need_fault_tools; need_etcd ;;
    all) need_balancers; need_fault_tools; need_etcd ;;
    *) need_fault_tools ;;
esac
need_programs
run_chaos "$@"
