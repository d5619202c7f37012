#!/usr/bin/env bash
# Records the golden data of a release: chaos/golden/record.sh EXECUTABLE. Needs root and zstd. See README.md.
set -euo pipefail
# shellcheck source=chaos/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

quorate=$(realpath "${1:?usage: chaos/golden/record.sh EXECUTABLE}")
out=$ROOT/chaos/golden/$("$quorate" --version | cut -d ' ' -f 2)
[[ -d $out/jobs ]] || fail "put the job files of this release in $out/jobs first"
[[ ! -e $out/data.tar.zst ]] || fail "$out is already recorded; golden data is never regenerated"

# Private namespaces keep this machine's host name and paths out of the data, and leave no process behind.
(($$ == 1)) || exec unshare --uts --mount --pid --fork --mount-proc "$0" "$quorate"
hostname golden
mount -t tmpfs golden /srv
cd /srv

host=127.10.1.1
q() { env -i PATH=/usr/bin:/bin XDG_CONFIG_HOME=/srv/config "$quorate" "$@"; }
daemon() { exec env -i PATH=/usr/bin:/bin "$quorate" "$@"; }

daemon manager run --name m1 --data-dir /srv/manager --api-listen $host:17420 --agents-listen $host:17421 \
    --raft-listen $host:17422 --admin-listen $host:17480 &
manager=$!
printf '[pressure]\ndisk_used_percent = 100\ndisk_free = "0B"\n' >agent.toml
daemon agent run -c agent.toml --name n1 --data-dir /srv/agent --managers $host:17421 --runtime process --label zone=a &
agent=$!

q context set local -m $host:17420
q context set prod -m m1.example:7420,m2.example:7420 --namespace shop --security plaintext-anywhere
until_true 30 q job ls
for file in "$out"/jobs/*; do q run -d "$file"; done
q run "$out/jobs/shell.yaml"

mkdir expected
q job ls -o json >expected/jobs.json
q ps -o json >expected/tasks.json
q node ls -o json >expected/nodes.json
q context ls -o json >expected/contexts.json
q snapshot save cluster.backup
task=$(q logs shell | sed -n 's/.*pid=//p')

# The manager crashes, so its journal has to be replayed. The task exits while its agent is down.
kill -KILL $manager
kill -TERM $agent
wait
shim=$(cut -d ' ' -f 4 "/proc/$task/stat")
kill -TERM "$task"
until_true 30 test ! -e "/proc/$shim/exe"

tar --sort=name --owner=0 --group=0 --numeric-owner -c manager agent cluster.backup config expected |
    zstd -q -9 -o "$out/data.tar.zst"
cd "$out"
sha256sum data.tar.zst jobs/* >SHA256SUMS
