# shellcheck shell=bash disable=SC2034
# Functions shared by the scripts of this repository. Expects `set -euo pipefail`.

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}
[[ $TARGET == /* ]] || TARGET=$PWD/$TARGET
TOOLS=$TARGET/tools
PATH=$PATH:$TOOLS/bin
TEST_IMAGE=quorate-test/busybox:1
ENGINE_PID=""
ENGINE_LOG=""
APT_UPDATED=""
VENV=""
PYTHON=python3
LEASE=""
BED_OPTIONS=()

say() { printf '%s\n' "$*" >&2; }
fail() { say "error: $*"; exit 1; }
have() { command -v "$1" >/dev/null 2>&1; }

# until_true SECONDS COMMAND…: polls a condition, with a timeout.
until_true() {
    local deadline=$((SECONDS + $1))
    shift
    until "$@"; do
        ((SECONDS < deadline)) || return 1
        sleep 0.2
    done
}

# Prints a seed that changes with each commit under src, except under src/testkit. Repeating a run therefore cannot make a
# failure go away, and a correction of the world simulator is tried on the seeds that called for it.
seed_of_sources() {
    local checksum
    read -r checksum _ < <(git -C "$ROOT" ls-tree HEAD:src 2>/dev/null | grep -vw testkit | cksum)
    printf '%s\n' "$checksum"
}

# as_root COMMAND…: runs it as root, or fails if that would need a password.
as_root() {
    if ((EUID == 0)); then "$@"; elif have sudo; then sudo -n "$@"; else return 1; fi
}

# locked NAME COMMAND…: runs it while no other stage runs a command under that name. A function that it
# runs must check its own steps, because `set -e` does not apply.
locked() {
    local lock status=0
    mkdir -p "$TARGET/locks"
    exec {lock}>"$TARGET/locks/$1"
    flock "$lock"
    # A service that the command starts must not inherit the lock.
    "${@:2}" {lock}>&- || status=$?
    exec {lock}>&-
    return "$status"
}

# remove_tree DIRECTORY: removes a directory that may have held mounts, and fails if it still does.
# --one-file-system alone would descend into a bind mount of the same file system.
remove_tree() {
    local directory mount_points escaped mount_point
    directory=$(realpath --canonicalize-missing "$1") || return 1
    mount_points=$(findmnt --raw --noheadings --output TARGET) || return 1
    while read -r escaped; do
        printf -v mount_point %b "$escaped"
        [[ $mount_point/ == "$directory"/* ]] || continue
        say "error: cannot remove $1: $mount_point is still mounted; unmount it and run this again"
        return 1
    done <<<"$mount_points"
    rm -rf --one-file-system "$1"
}

# apt_install PACKAGE…: installs Debian packages; quiet unless it fails.
apt_install() {
    local log
    have apt-get || { say "cannot install $*: apt-get is not available; install it manually"; return 1; }
    log=$(mktemp)
    say "installing $* (Debian packages) …"
    if [[ -z $APT_UPDATED ]]; then
        locked apt as_root apt-get update >"$log" 2>&1 || { tail -n 5 "$log" >&2; rm -f "$log"; return 1; }
        APT_UPDATED=yes
    fi
    if ! locked apt as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" >"$log" 2>&1; then
        tail -n 5 "$log" >&2
        rm -f "$log"
        return 1
    fi
    rm -f "$log"
}

engine_ready() { have docker && timeout 10 docker version --format '{{.Server.Version}}' >/dev/null 2>&1; }
engine_settled() { engine_ready || ! kill -0 "$ENGINE_PID" 2>/dev/null; }

# Provides a Docker engine: a running one, the system service, or a temporary one that stop_engine stops.
start_engine() {
    engine_ready && return 0
    if ! have dockerd || ! have docker; then
        apt_install docker.io iptables || { say "no Docker engine: docker.io could not be installed"; return 1; }
    fi
    if [[ -d /run/systemd/system ]]; then
        as_root systemctl start docker >/dev/null 2>&1 && until_true 60 engine_ready && return 0
    fi
    engine_ready && return 0
    ((EUID == 0)) || { say "no Docker engine is running, and only root can start one"; return 1; }
    ENGINE_LOG=$(mktemp -d "${TMPDIR:-/tmp}/quorate-dockerd.XXXXXX")
    say "starting a Docker engine (log: $ENGINE_LOG/dockerd.log) …"
    setsid dockerd >"$ENGINE_LOG/dockerd.log" 2>&1 </dev/null &
    ENGINE_PID=$!
    until_true 60 engine_settled || true
    engine_ready && return 0
    say "the Docker engine does not respond; the end of its log:"
    tail -n 5 "$ENGINE_LOG/dockerd.log" >&2 || true
    stop_engine
    return 1
}

engine_gone() { ! kill -0 "$ENGINE_PID" 2>/dev/null; }

# Stops the engine if start_engine started it, and removes its log.
stop_engine() {
    [[ -n $ENGINE_PID ]] || return 0
    kill -TERM "$ENGINE_PID" 2>/dev/null || true
    until_true 30 engine_gone || kill -KILL "$ENGINE_PID" 2>/dev/null || true
    rm -rf "$ENGINE_LOG"
    ENGINE_PID=""
}

# Disables the services that a package installed here has started, which would occupy ports.
disable_services() {
    [[ -d /run/systemd/system ]] || return 0
    as_root systemctl disable --now "$@" >/dev/null 2>&1 || say "these services could not be stopped: $*"
}

# unpack_tool PACKAGE PROGRAM: puts one program of a Debian package into $TOOLS, so that its service is never started.
unpack_tool() {
    have "$2" && return 0
    local work
    work=$(mktemp -d)
    say "fetching $2 (Debian package $1) …"
    (cd "$work" && apt-get download "$1" >/dev/null 2>&1) ||
        { locked apt as_root apt-get update >/dev/null 2>&1 && (cd "$work" && apt-get download "$1" >/dev/null); } ||
        { rm -rf "$work"; fail "$2 is missing, and the Debian package $1 could not be fetched"; }
    dpkg-deb -x "$work/$1"_*.deb "$work/package"
    install -D "$work/package/usr/bin/$2" "$TOOLS/bin/$2"
    rm -rf "$work"
}

# Optimised builds of quorate and chaos, for drills and benchmarks.
build_release() {
    need_toolchain
    (cd "$ROOT" && cargo build --release --locked -p quorate -p quorate-chaos)
}

# Unoptimised builds, for the demo. The README's `cargo install` finds quorate compiled as long as chaos asks for no further
# feature of a shared dependency, which the `readme` stage checks.
build_quick() {
    need_toolchain
    (cd "$ROOT" && cargo build --profile quick --locked -p quorate -p quorate-chaos --no-default-features --features quorate/server)
}

# Runs the harness. CHAOS and QUORATE override the release builds.
run_chaos() { "${CHAOS:-$TARGET/release/chaos}" --quorate "${QUORATE:-$TARGET/release/quorate}" --root "$ROOT" "$@"; }

# use_programs debug|release: sets QUORATE and CHAOS to that build, unless they name prebuilt executables.
use_programs() {
    QUORATE=$(realpath -m "${QUORATE:-$TARGET/$1/quorate}")
    CHAOS=$(realpath -m "${CHAOS:-$TARGET/$1/chaos}")
    export QUORATE CHAOS
}

# e2e MODULE [OPTION…]: runs a module of the Python package.
e2e() { PYTHONPATH=$ROOT/chaos "$PYTHON" -B -u -P -m "$@"; }

# in_bed [BED OPTION…] -- MODULE [OPTION…]: runs such a module in a test bed, with the images and lease that were set up.
in_bed() {
    local options=("${BED_OPTIONS[@]}")
    while [[ $1 != -- ]]; do
        options+=("$1")
        shift
    done
    PYTHONPATH=$ROOT/chaos run_chaos bed "${options[@]}" -- "$PYTHON" -B -u -P -m "${@:2}"
}

# shellcheck source=chaos/scripts/needs.sh
source "$ROOT/chaos/scripts/needs.sh"
