#!/usr/bin/env bash
# Runs the data plane's drill or a benchmark in the test bed: network.sh network|network-bench|network-map-bench [OPTION…]
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

if [[ ${1-} == network-bench ]]; then
    tools=(iperf3) hosts=(--init-arg=--node-prefix=22) script=network_benchmark.py
    # Every node applies every change, whichever tasks it runs.
    export QUORATE_AGENT_RUNTIMES=docker,fake QUORATE_AGENT_NETWORK__FULL_MAP=true
elif [[ ${1-} == network-map-bench ]]; then
    tools=() hosts=(--init-arg=--node-prefix=20) script=network_map_benchmark.py
    export QUORATE_AGENT_RUNTIMES=docker,fake QUORATE_AGENT_NODE__MAX_TASKS=4000 QUORATE_MANAGER_NODES__LEASE=60s
else
    tools=(dig:bind9-dnsutils dnsmasq:dnsmasq-base musl-gcc:musl-tools wg:wireguard-tools wireguard-go)
    hosts=(--empty) script=network.py
    export QUORATE_MANAGER_NODES__LEASE=60s QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT=100 QUORATE_AGENT_PRESSURE__DISK_FREE=0B
fi
trap stop_engine EXIT
need_bed
for tool in /usr/bin/python3:python3 "${tools[@]}"; do
    have "${tool%:*}" || apt_install "${tool#*:}" || fail "${tool#*:} could not be installed"
done
need_programs
run_chaos bed --managers 1 --agents 2 "${hosts[@]}" -- python3 -B "$ROOT/chaos/application/$script" "${@:2}"
