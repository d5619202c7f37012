#!/usr/bin/env bash
# Runs a script of this directory in the test bed: run.sh application|upgrade-stack|gateway|tenants|gateway-bench [OPTION…]
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

lease=5
case ${1-} in
    application) images=(web redis postgres) hosts=(--dedicated --agents 3) script=(faults.py "$lease" "${@:2}") ;;
    upgrade-stack)
        # Long enough for a node to restart on a busy machine.
        lease=15
        images=(web redis postgres nginx) hosts=(--agents 1) script=(upgrade.py "$lease" "$(realpath -m "${QUORATE:-$TARGET/release/quorate}")")
        ;;
    gateway) images=(web) hosts=(--dedicated --agents 1) script=(certificates.py) ;;
    tenants)
        # Long enough for a busy machine to apply ten thousand services.
        lease=15
        images=(web) hosts=(--dedicated --agents 1) script=(tenants.py)
        ;;
    gateway-bench) images=(nginx) hosts=(--managers 1) script=(benchmark.py "${@:2}") ;;
    *) fail "name application, upgrade-stack, gateway, tenants or gateway-bench" ;;
esac
trap stop_engine EXIT
need_bed
[[ $1 != gateway-bench ]] || need_balancers
for tool in python3 cc:gcc curl openssl pebble wrk mkfs.ext4:e2fsprogs; do
    have "${tool%:*}" || apt_install "${tool#*:}" || fail "${tool#*:} could not be installed"
done
"$ROOT/chaos/images.sh" "${images[@]}"
need_programs
# The bed of the upgrade starts with the last release.
[[ $1 != upgrade-stack ]] || QUORATE=$("$ROOT/chaos/scripts/released.sh")
for image in "${images[@]}"; do hosts+=(--image "quorate-test/$image:1"); done
# For the nodes that a script restarts.
export QUORATE_MANAGER_NODES__LEASE=${lease}s QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT=100 QUORATE_AGENT_PRESSURE__DISK_FREE=0B
run_chaos bed --lease "$lease" "${hosts[@]}" -- python3 -B "$ROOT/chaos/application/${script[0]}" "${script[@]:1}"
