#!/usr/bin/env bash
# Installs what a drill needs and runs it: chaos/drill.sh balance --laps 2, chaos/drill.sh all --minutes 30.
# `chaos --help` lists them. CHAOS and QUORATE name prebuilt executables.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/scripts/lib.sh"

(($# > 0)) || fail "name a drill, for example: chaos/drill.sh balance"
trap stop_engine EXIT
case $1 in
    foreign | upgrade) exec "$ROOT/chaos/$1.sh" "${@:2}" ;;
    install) exec "$ROOT/chaos/install/run.sh" "${@:2}" ;;
    machines) exec "$ROOT/chaos/machines/run.sh" drill "${@:2}" ;;
    vm) exec "$ROOT/chaos/machines/run.sh" "$@" ;;
    application | upgrade-stack | gateway | tenants | gateway-bench) exec "$ROOT/chaos/application/run.sh" "$@" ;;
    scheduling | soak) exec "$ROOT/chaos/scheduling/run.sh" "$@" ;;
    ui) exec "$ROOT/chaos/ui.sh" drill "${@:2}" ;;
    network | network-bench | network-map-bench) exec "$ROOT/chaos/application/network.sh" "$@" ;;
    overload) ;;
    balance) need_balancers ;;
    bed | deploy | engine) need_bed ;;
    compose)
        need_bed
        need_compose
        have curl || apt_install curl
        "$ROOT/chaos/images.sh" web redis postgres nginx
        ;;
    volumes)
        need_bed
        have mkfs.ext4 || apt_install e2fsprogs
        "$ROOT/chaos/images.sh" postgres
        # For the nodes that the script restarts.
        export QUORATE_MANAGER_NODES__LEASE=5s QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT=100 QUORATE_AGENT_PRESSURE__DISK_FREE=0B
        set -- bed --lease 5 --image quorate-test/postgres:1 "${@:2}" -- "$ROOT/chaos/drills/volumes.sh"
        ;;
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
