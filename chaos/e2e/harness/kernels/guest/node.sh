#!/bin/bash
# Stands in for quorate.service. Like that unit, it restarts the node after a second and signals only its main process.
#   node.sh start [ARGUMENT…]  installs the bed's executable and runs it, by default as `node run`
#   node.sh stop SIGNAL        ends it until the next start or boot
set -euo pipefail

install_executable() {
    local wanted
    wanted=$(stat --format '%s %y' /bed/quorate)
    [[ $wanted != "$(cat /etc/bed/installed 2>/dev/null)" ]] || return 0
    cp /bed/quorate /usr/bin/quorate.new
    sync /usr/bin/quorate.new
    mv /usr/bin/quorate.new /usr/bin/quorate
    echo "$wanted" >/etc/bed/installed
}

supervise() {
    (($# > 0)) || set -- node run
    while :; do
        quorate "$@" &
        echo "$$ $!" >/run/node.pids
        wait "$!" || true
        set -- node run
        sleep 1
    done
}

start() {
    [[ ! -e /run/node.pids ]] || return 0
    install_executable
    setsid --fork "$0" supervise "$@" </dev/null >>"/bed/logs/$NAME.quorate.log" 2>&1
    until [[ -s /run/node.pids ]]; do sleep 0.05; done
}

stop() {
    local supervisor node
    [[ -e /run/node.pids ]] || return 0
    read -r supervisor node </run/node.pids
    kill "$supervisor"
    rm /run/node.pids
    # The node may be between two runs.
    kill -s "$1" "$node" 2>/dev/null || return 0
    while [[ -e /proc/$node ]]; do sleep 0.05; done
}

"$@"
