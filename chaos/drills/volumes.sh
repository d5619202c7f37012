#!/usr/bin/env bash
# Cluster volumes and uploaded images on three hosts of the test bed. Run it with chaos/drill.sh volumes.
set -Eeuo pipefail
work=${BED:?run this with chaos/drill.sh volumes}/volumes
node_dir=/var/lib/quorate/node
pgdata=/var/lib/postgresql/data
mkdir -p "$work"/{nfs,app}

q() { on m1 quorate --yes --timeout 90s "$@"; }
sql() { q exec 'db[0]' -- psql -U postgres -Atc "$1"; }
step() { echo "  ${SECONDS}s: $*"; }
trap 'echo "failed at line $LINENO: $BASH_COMMAND" >&2; q ps --all -o wide >&2; q volume ls -o wide >&2' ERR

# prints PATTERN COMMAND…: the command succeeds, and its output matches.
prints() { output=$(trap - ERR; "${@:2}" 2>&1) && [[ $output =~ $1 ]]; }
# refuses PATTERN COMMAND…: the command fails, and its output matches.
refuses() { ! output=$(trap - ERR; "${@:2}" 2>&1) && [[ $output =~ $1 ]]; }
# within SECONDS CHECK…
within() {
    local end=$((SECONDS + $1))
    until "${@:2}"; do
        ((SECONDS < end)) || { echo "expected: ${*:2}"$'\n'"got: ${output-}" >&2; return 1; }
        sleep 0.3
    done
}
must() { within 0 prints '' "$@"; }

kill_node() {
    kill -KILL "$(<"$BED/$1.pid")"
    within 10 refuses '' on "$1" bash -c ': </dev/tcp/127.0.0.1/7420'
}
start_node() {
    on "$1" quorate "${@:2}" >>"$BED/$1.log" 2>&1 &
    echo $! >"$BED/$1.pid"
    disown
}
# Leaves a host as a reboot does: no node, no running container and no mounted volume.
crash() {
    kill_node "$1"
    must on "$1" sh -c 'docker ps -q | xargs -r docker kill'
    within 20 prints '' on "$1" sh -c 'findmnt -rno TARGET | grep "^/var/lib/.*/mnt$" | xargs -r umount'
}
# job NAME IMAGE VOLUME TARGET [LINE]
job() {
    printf '%s\n' 'apiVersion: quorate/v1' "name: $1" "image: quorate-test/$2:1" 'imagePull: never' 'update: {minHealthy: 1s}' \
        "volumes: {data: $3}" "mounts: ['data:$4']" "${5-}" >"$work/$1.yaml"
    q run "$work/$1.yaml"
}
# As an ordinary user, the server starts only if the volume has the owner of the image's directory.
database() { job db owned "{size: $1, class: ssd, perSlot: true}" $pgdata 'user: postgres'; }
sleeper() { job "$1" busybox "$2" /data $'command: [sleep, "3600"]\nstop: {grace: 1s}'; }
rows_survive() { within 60 prints '^42$' sql 'select n from t'; }

step "nodes declare storage classes"
printf '\n[storage.ssd]\npath = "/var/lib/ssd"\ncapacity = "256MiB"\n' >>"$BED/hosts/m2$node_dir/agent.toml"
for host in m2 m3; do
    printf '\n[storage.nfs]\npath = "%s"\nshared = true\n' "$work/nfs" >>"$BED/hosts/$host$node_dir/agent.toml"
    kill_node $host
    start_node $host node run
    within 60 prints "nfs +$host" q volume classes
done
must q snapshot save "$work/early.backup"
q cluster unlock-key >"$work/unlock.key" 2>/dev/null

step "a size is reserved, enforced and can grow"
must on m2 docker build --network none -t quorate-test/owned:1 - \
    <<<"FROM quorate-test/postgres:1"$'\n'"RUN mkdir -p $pgdata && chown postgres:postgres $pgdata"
within 0 refuses 'fits on no node' database 1GiB
within 0 prints 'no volumes' q volume ls
must database 128MiB
within 60 prints '' sql 'create table t as select 42 as n'
within 0 refuses 'fits on no node' q volume create more --size 200MiB --class ssd
within 0 refuses 'in use by task' q volume rm db.data.0 --force
fill=(q exec 'db[0]' -- sh -c "dd if=/dev/zero of=$pgdata/fill bs=1M count=110; rm $pgdata/fill")
within 0 prints 'No space left' "${fill[@]}"
must database 224MiB
rows_survive
within 0 prints '110\+0 records out' "${fill[@]}"

step "the data outlives its job"
must q stop db --purge
must database 224MiB
rows_survive

step "an image built on m1 reaches m2"
must q node cordon m3
within 30 prints '' q cluster transfer-leader m2
head -c 20M /dev/urandom >"$work/app/payload"
sum=$(md5sum <"$work/app/payload" | cut -c-32)
printf 'FROM quorate-test/busybox:1\nCOPY payload /\nCMD ["sleep", "3600"]\n' >"$work/app/Dockerfile"
echo 'services: {web: {build: ., stop_grace_period: 1s, deploy: {placement: {constraints: [node.hostname != m1]}}}}' \
    >"$work/app/compose.yaml"
must q compose -f "$work/app/compose.yaml" up
within 0 prints "$sum" q exec 'app-web[0]' -- md5sum /payload
within 0 prints '^$' on m3 docker images -q quorate.internal/default/app-web
must sleeper files '{class: nfs, source: files}'
must q exec 'files[0]' -- sh -c 'echo shared >/data/note'
must q volume create scratch --size 16MiB --class ssd
within 20 prints 'ready on m2' q volume inspect scratch

step "m2, the leader, dies: the image and the shared volume move, and the database waits"
must q node uncordon m3
crash m2
within 60 prints "$sum" q exec 'app-web[0]' -- md5sum /payload
within 60 prints shared q exec 'files[0]' -- cat /data/note
within 20 prints 'm2 is down.*its volume is there' q ps db -o wide
within 0 prints 'm2 will erase' q volume rm scratch
within 0 prints scratch on m2 ls /var/lib/ssd

step "m2 returns: it mounts the database's volume and erases the deleted one"
start_node m2 node run
rows_survive
within 20 prints '^default_db[^[:space:]]*$' on m2 ls /var/lib/ssd

step "volume rm does not succeed while a container from outside the cluster holds the data"
must q volume create held --size 16MiB --class ssd
within 20 prints 'ready on m2' q volume inspect held
must on m2 docker create --pull never --name outsider -v "$(on m2 docker volume ls -qf name=held):/data" quorate-test/busybox:1 true
for _ in first repeated; do
    within 0 refuses 'its data is still on m2' on m1 quorate --yes --timeout 5s volume rm held
done
within 0 prints held on m2 ls /var/lib/ssd
must on m2 docker rm outsider
within 30 prints '^default_db[^[:space:]]*$' on m2 ls /var/lib/ssd

step "volume rm frees everything before it returns"
must q stop db files
must q volume rm db.data.0 files
within 0 prints '^$' on m2 sh -c "ls /var/lib/ssd; ls $work/nfs; docker volume ls -q"
within 20 prints 'ssd +m2 +256 ?MiB +256 ?MiB' q volume classes

step "leaving the cluster and restoring an older backup delete nothing"
must q volume create late --size 16MiB --node m1
must sleeper keeper '{type: volume, source: late}'
must q exec 'keeper[0]' -- sh -c 'echo kept >/data/note'
kill_node m2
kill_node m3
within 0 prints 'are kept' q cluster leave --force
must q snapshot restore "$work/early.backup" --unlock-key-file "$work/unlock.key"
start_node m1 cluster init --foreground --advertise 10.0.0.1
within 90 prints 'ready on m1' q volume inspect late
must sleeper keeper '{type: volume, source: late}'
within 0 prints kept q exec 'keeper[0]' -- cat /data/note
step "passed"
