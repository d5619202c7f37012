# shellcheck shell=bash disable=SC2034
# Functions shared by the scripts in this directory. Expects `set -euo pipefail`.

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

# as_root COMMAND…: runs it as root, or fails if that would need a password.
as_root() {
    if ((EUID == 0)); then "$@"; elif have sudo; then sudo -n "$@"; else return 1; fi
}

# apt_install PACKAGE…: installs Debian packages; quiet unless it fails.
apt_install() {
    local log
    have apt-get || { say "cannot install $*: apt-get is not available; install it manually"; return 1; }
    log=$(mktemp)
    say "installing $* (Debian packages) …"
    if [[ -z $APT_UPDATED ]]; then
        as_root apt-get update >"$log" 2>&1 || { tail -n 5 "$log" >&2; rm -f "$log"; return 1; }
        APT_UPDATED=yes
    fi
    if ! as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" >"$log" 2>&1; then
        tail -n 5 "$log" >&2
        rm -f "$log"
        return 1
    fi
    rm -f "$log"
}

# Every build needs Rust, and a C compiler and make for the dependencies with C parts.
need_toolchain() {
    have cargo || fail "Rust is missing: install it (version in Cargo.toml, rust-version) and run this again"
    if ! cargo fmt --version >/dev/null 2>&1 || ! cargo clippy --version >/dev/null 2>&1; then
        { have rustup && rustup component add rustfmt clippy >/dev/null 2>&1; } ||
            fail "rustfmt or clippy is missing and could not be added: install these Rust components"
    fi
    have cc || apt_install gcc libc6-dev || fail "a C compiler (cc) is missing and could not be installed"
    have make || apt_install make || fail "make is missing and could not be installed"
}

need_nextest() {
    cargo nextest --version >/dev/null 2>&1 && return 0
    say "installing cargo-nextest, the test runner (once, takes a few minutes) …"
    cargo install cargo-nextest --locked || fail "cargo-nextest could not be installed"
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

# The benchmarks compare with etcd. The service that its package starts would distort them, so it is disabled.
need_etcd() {
    have etcd && return 0
    apt_install etcd-server ||
        fail "etcd is missing and could not be installed: install Debian's etcd-server"
    disable_services etcd
    have etcd || fail "etcd-server is installed, but etcd is not on the PATH"
}

need_strace() {
    have strace || apt_install strace || fail "strace is missing and could not be installed: install Debian's strace"
}

# Disables the services that a package installed here has started, which would occupy ports.
disable_services() {
    [[ -d /run/systemd/system ]] || return 0
    as_root systemctl disable --now "$@" >/dev/null 2>&1 || say "these services could not be stopped: $*"
}

# With the shipped configuration, the load balancers start as root and then drop privileges.
need_balancers() {
    ((EUID == 0)) || fail "HAProxy and nginx start as root: run this drill as root"
    local missing=()
    [[ -x /usr/sbin/haproxy ]] || missing+=(haproxy)
    [[ -x /usr/sbin/nginx ]] || missing+=(nginx-light)
    [[ -e /usr/lib/nginx/modules/ngx_stream_module.so ]] || missing+=(libnginx-mod-stream)
    ((${#missing[@]} > 0)) || return 0
    apt_install "${missing[@]}" || fail "HAProxy and nginx could not be installed"
    [[ ${missing[*]} != *haproxy* ]] || disable_services haproxy
    [[ ${missing[*]} != *nginx-light* ]] || disable_services nginx
}

# Tools for network namespaces, packet filters and fake clocks.
need_fault_tools() {
    ((EUID == 0)) || fail "these drills create network namespaces and mounts: run them as root"
    local missing=()
    have ip || missing+=(iproute2)
    have iptables || missing+=(iptables)
    compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || missing+=(libfaketime)
    ((${#missing[@]} == 0)) || apt_install "${missing[@]}" || fail "these packages could not be installed: ${missing[*]}"
}

# unpack_tool PACKAGE PROGRAM: puts one program of a Debian package into $TOOLS, so that its service is never started.
unpack_tool() {
    have "$2" && return 0
    local work
    work=$(mktemp -d)
    say "fetching $2 (Debian package $1) …"
    (cd "$work" && apt-get download "$1" >/dev/null 2>&1) ||
        { as_root apt-get update >/dev/null 2>&1 && (cd "$work" && apt-get download "$1" >/dev/null); } ||
        { rm -rf "$work"; fail "$2 is missing, and the Debian package $1 could not be fetched"; }
    dpkg-deb -x "$work/$1"_*.deb "$work/package"
    install -D "$work/package/usr/bin/$2" "$TOOLS/bin/$2"
    rm -rf "$work"
}

# The agent's tests pull from a local registry with TLS and a password.
need_registry() {
    unpack_tool docker-registry docker-registry
    { have htpasswd && have openssl; } || apt_install apache2-utils openssl || fail "htpasswd and openssl could not be installed"
}

# Debian has no grpcurl package.
need_grpcurl() {
    have grpcurl && return 0
    have micromamba || fail "grpcurl is missing: put it on the PATH, or install micromamba so that it can be fetched"
    say "installing grpcurl (conda-forge) …"
    rm -rf "$TOOLS/grpcurl"
    micromamba create --quiet --yes --prefix "$TOOLS/grpcurl" --channel conda-forge grpcurl >&2 || fail "grpcurl could not be installed"
    install -D "$TOOLS/grpcurl/bin/grpcurl" "$TOOLS/bin/grpcurl"
}

# Docker Compose, as the reference for Compose files. Debian 12 has only version 1.
need_compose() {
    local program
    PATH=$TOOLS/compose/bin:$PATH
    for program in /usr/{libexec,lib}/docker/cli-plugins/docker-compose; do
        [[ ! -x $program ]] || PATH=${program%/*}:$PATH
    done
    have docker-compose && [[ $(docker-compose version --short) != 1.* ]] && return 0
    have micromamba || fail "Docker Compose 2 or later is missing: install it, or install micromamba so that it can be fetched"
    say "installing docker-compose (conda-forge) …"
    micromamba create --quiet --yes --no-deps --prefix "$TOOLS/compose" --channel conda-forge docker-compose >&2 ||
        fail "docker-compose could not be installed"
}

# The test bed starts its own engines, and copies the test image from the machine's. The caller runs stop_engine on exit.
need_bed() {
    need_fault_tools
    need_docker
    { have dockerd && have containerd; } || apt_install docker.io || fail "the test bed needs dockerd and containerd"
    { have nft && have conntrack; } || apt_install nftables conntrack || fail "the test bed needs nftables and conntrack"
}

# Optimised builds of quorate and chaos, for drills and benchmarks.
build_release() {
    (cd "$ROOT" && cargo build --release --locked -p quorate -p quorate-chaos)
}

# Builds both programs unless QUORATE names a prebuilt one.
need_programs() {
    [[ -z ${QUORATE:-} ]] || return 0
    need_toolchain
    build_release
}

# Runs the harness. CHAOS and QUORATE override the release builds.
run_chaos() { "${CHAOS:-$TARGET/release/chaos}" --quorate "${QUORATE:-$TARGET/release/quorate}" --root "$ROOT" "$@"; }

# A Docker engine with the test image. The caller runs stop_engine on exit.
need_docker() {
    start_engine || fail "a Docker engine is required, and none could be started"
    "$ROOT/chaos/images.sh"
}

# need_venv NAME PACKAGE…: a Python environment with exactly these packages at $TARGET/venv/NAME; sets VENV.
need_venv() {
    local name=$1 wanted log
    shift
    wanted=$(printf '%s\n' "$@")
    VENV=$TARGET/venv/$name
    [[ -x $VENV/bin/python && $(cat "$VENV/packages" 2>/dev/null) == "$wanted" ]] && return 0
    rm -rf "$VENV"
    log=$(mktemp)
    say "creating a Python environment with $* …"
    mkdir -p "$TARGET/venv"
    if ! python3 -m venv "$VENV" >"$log" 2>&1; then
        { apt_install python3 python3-venv && python3 -m venv "$VENV" >"$log" 2>&1; } ||
            { tail -n 5 "$log" >&2; rm -f "$log"; fail "cannot create a Python virtual environment"; }
    fi
    "$VENV/bin/python" -m pip install --quiet --disable-pip-version-check "$@" >"$log" 2>&1 ||
        { tail -n 5 "$log" >&2; rm -f "$log"; fail "the Python packages could not be installed: $*"; }
    rm -f "$log"
    # Written last, so that an interrupted installation is redone.
    printf '%s\n' "$wanted" >"$VENV/packages"
}

# The third-party clients: grpcio and connect-python in $VENV, and curl.
need_foreign() {
    local grpc=1.85.1 connect=0.9.0
    have curl || apt_install curl || fail "curl is missing and could not be installed"
    need_venv foreign grpcio==$grpc grpcio-tools==$grpc grpcio-health-checking==$grpc grpcio-reflection==$grpc \
        grpcio-status==$grpc connect-python==$connect protoc-gen-connect-python==$connect
}
