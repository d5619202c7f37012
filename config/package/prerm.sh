#!/bin/sh
# Removal stops the daemons. An upgrade leaves them running.
set -e
[ "$1" = remove ] || exit 0

if [ -d /run/systemd/system ]; then
    # Patterns match loaded units only.
    systemctl stop quorate.service quorate-manager.service quorate-agent.service 'quorate-node-*.service' || true
fi

# The network daemon outlives the service. The link leads to its directory, where the lock file has its process ID.
pid=$(cat /run/quorate-network.owner/lock 2>/dev/null) || exit 0
is_running() {
    tr '\0' ' ' 2>/dev/null <"/proc/$pid/cmdline" | grep -q '^/usr/bin/quorate agent-shim --network '
}
is_running || exit 0
kill "$pid" || true
for _ in $(seq 50); do
    is_running || break
    sleep 0.1
done
# Release the published ports. The rules that isolate the remaining containers stay.
nft 'flush chain inet quorate published; flush set inet quorate closed_ports' || true
