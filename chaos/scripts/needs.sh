# shellcheck shell=bash disable=SC2034
# What a script or a row of stages.toml can ask for. Each function installs what is missing. lib.sh reads this file.

# need_commands COMMAND[:PACKAGE]…: the Debian package is named like the command, unless it is given.
need_commands() {
    local tool
    for tool; do
        have "${tool%:*}" || apt_install "${tool#*:}" || fail "${tool%:*} is missing: install Debian's ${tool#*:}"
    done
}

need_python() {
    need_commands python3
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || fail "python3 is too old: put version 3.11 or later on the PATH"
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

# need_rust_target TRIPLE: the standard library for a cross build.
need_rust_target() {
    [[ -d $(rustc --print target-libdir --target "$1") ]] || { have rustup && rustup target add "$1"; } ||
        fail "Rust's standard library for $1 is missing: install rustup, and run: rustup target add $1"
}

need_nextest() {
    cargo nextest --version >/dev/null 2>&1 && return 0
    say "installing cargo-nextest, the test runner (once, takes a few minutes) …"
    cargo install cargo-nextest --locked || fail "cargo-nextest could not be installed"
}

# The benchmarks compare with etcd. The service that its package starts would distort them, so it is disabled.
need_etcd() {
    have etcd && return 0
    apt_install etcd-server ||
        fail "etcd is missing and could not be installed: install Debian's etcd-server"
    disable_services etcd
    have etcd || fail "etcd-server is installed, but etcd is not on the PATH"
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

# Containers run the machine's RabbitMQ, so the service that its package starts is disabled.
need_rabbitmq() {
    [[ -x /usr/lib/rabbitmq/bin/rabbitmq-server ]] || { apt_install rabbitmq-server && disable_services rabbitmq-server; } ||
        fail "RabbitMQ could not be installed"
    /usr/bin/python3 -c 'import pika' 2>/dev/null || apt_install python3-pika || fail "python3-pika could not be installed"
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

# The agent's tests pull from a local registry with TLS and a password.
need_registry() {
    unpack_tool docker-registry docker-registry
    { have htpasswd && have openssl; } || apt_install apache2-utils openssl || fail "htpasswd and openssl could not be installed"
}

# Debian has no grpcurl package.
need_grpcurl() { have grpcurl || need_conda grpcurl; }

need_sops() { have sops || need_conda sops go-sops; }

need_cargo_deny() {
    have cargo-deny && return 0
    if have micromamba; then
        need_conda cargo-deny
    else
        say "installing cargo-deny (once, takes a few minutes) …"
        cargo install cargo-deny --version 0.19.0 --locked --debug --root "$TOOLS" || fail "cargo-deny could not be installed"
    fi
}

# need_conda PROGRAM [PACKAGE]: conda-forge's build of a program that Debian lacks, or has in too old a version.
need_conda() {
    [[ ! -x $TOOLS/bin/$1 ]] || return 0
    have micromamba || fail "$1 is missing: put it in $TOOLS/bin, or install micromamba so that it can be fetched"
    say "installing $1 (conda-forge) …"
    rm -rf "${TOOLS:?}/$1"
    micromamba create --quiet --yes --prefix "$TOOLS/$1" --channel conda-forge "${2:-$1}" >&2 || fail "$1 could not be installed"
    install -D "$TOOLS/$1/bin/$1" "$TOOLS/bin/$1"
}

# Docker Compose, as the reference for Compose files. Debian 12 has only version 1.
need_compose() {
    # Its behaviour and its help are recorded, so every machine must use the same version.
    local version=5.5.1 program
    local prefix=$TOOLS/compose-$version
    PATH=$prefix/bin:$PATH
    [[ ! -x $prefix/bin/docker-compose ]] || return 0
    for program in /usr/{libexec,lib}/docker/cli-plugins/docker-compose "$(command -v docker-compose)"; do
        if [[ $("$program" version --short 2>/dev/null) == "$version" ]]; then
            PATH=${program%/*}:$PATH
            return 0
        fi
    done
    have micromamba || fail "Docker Compose $version is missing: install it, or install micromamba so that it can be fetched"
    say "installing docker-compose $version (conda-forge) …"
    micromamba create --quiet --yes --no-deps --prefix "$prefix" --channel conda-forge "docker-compose==$version" >&2 ||
        fail "docker-compose $version could not be installed"
}

# The test bed starts its own engines, and copies the test image from the machine's. The caller runs stop_engine on exit.
need_bed() {
    need_fault_tools
    need_docker
    { have dockerd && have containerd; } || apt_install docker.io || fail "the test bed needs dockerd and containerd"
    { have nft && have conntrack; } || apt_install nftables conntrack || fail "the test bed needs nftables and conntrack"
}

# A Docker engine with the test image. The caller runs stop_engine on exit.
need_docker() {
    start_engine || fail "a Docker engine is required, and none could be started"
    locked images "$ROOT/chaos/images.sh"
}

# need_venv NAME PACKAGE…: a Python environment with exactly these packages at $TARGET/venv/NAME; sets VENV.
need_venv() {
    VENV=$TARGET/venv/$1
    locked "venv-$1" create_venv "$@"
}

create_venv() {
    local wanted log
    shift
    wanted=$(printf '%s\n' "$@")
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

# Sets QUORATE and CHAOS to the release build, which is made unless QUORATE names a prebuilt executable.
need_programs() {
    [[ -n ${QUORATE:-} ]] || build_release
    use_programs release
}

# need_images NAME…: images of chaos/images.sh, which in_bed loads on every host.
need_images() {
    local name
    locked images "$ROOT/chaos/images.sh" "$@"
    for name; do BED_OPTIONS+=(--image "quorate-test/$name:1"); done
}

# need_stack_images NAME…: images of chaos/e2e/stacks/images.sh, in this machine's engine only.
need_stack_images() { locked images "$ROOT/chaos/e2e/stacks/images.sh" "$@"; }

# The image of config/compose/patroni on every host, and a Python with a client for it.
need_patroni() {
    locked patroni "$ROOT/chaos/e2e/patroni/image.sh"
    BED_OPTIONS+=(--image quorate-test/patroni:1)
    PYTHON=/usr/bin/python3
    "$PYTHON" -c 'import psycopg2' 2>/dev/null || apt_install python3-psycopg2
}

# The hosts get these only from the drill's registry.
need_survival_images() {
    locked images "$ROOT/chaos/images.sh" web postgres sqlite
    need_stack_images mariadb wordpress nginx redis
}

# need_lease SECONDS: the lease of a test bed's nodes, also of those that the drill itself starts or restarts.
need_lease() {
    LEASE=$1
    BED_OPTIONS+=(--lease "$LEASE")
    export QUORATE_MANAGER_NODES__LEASE=${LEASE}s
    # Like the harness's own nodes, they ignore how full this machine's disk is.
    export QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT=100
    export QUORATE_AGENT_PRESSURE__DISK_FREE=0B
}

# Gitea, and what a node and a developer need to deploy from it.
need_forge() {
    need_commands age-keygen:age bwrap:bubblewrap git openssl ssh:openssh-client
    have gitea || need_conda gitea
    need_sops
}

need_prometheus() { unpack_tool prometheus prometheus; }

# Chromium, and a Python that can drive it.
need_browser() {
    { have chromium && have certutil; } || apt_install chromium libnss3-tools fonts-liberation ||
        fail "Chromium and certutil could not be installed"
    need_venv browser playwright==1.66.1
    PYTHON=$VENV/bin/python
}

# Machines with a kernel of their own. QUORATE_KERNEL names a prebuilt kernel, and QUORATE_KERNELS the cache of built ones.
need_kernels() {
    ((EUID == 0)) || fail "the machines need namespaces and tap devices: run this as root"
    # The machines run this machine's programs.
    need_commands conntrack dockerd:docker.io drbdadm:drbd-utils ip:iproute2 iptables mkfs.ext4:e2fsprogs nft:nftables \
        pgrep:procps restic socat strip:binutils
    PYTHON=/usr/bin/python3
    "$PYTHON" -c 'import pika, psycopg2, redis' 2>/dev/null || apt_install python3-{pika,psycopg2,redis}
    [[ -n ${QUORATE_KERNEL:-} ]] || QUORATE_KERNEL=$(locked kernel "$ROOT/chaos/e2e/harness/kernels/build.sh")
    export QUORATE_KERNEL
}

# Debian machines with systemd. QUORATE_MACHINES names the directory for them and their root image.
need_machines() {
    export QUORATE_MACHINES=${QUORATE_MACHINES:-$TARGET/machines}
    ((EUID == 0)) || fail "the machines need namespaces and mounts: run this as root"
    have mmdebstrap || apt_install mmdebstrap debian-archive-keyring || fail "mmdebstrap could not be installed"
    need_commands ip:iproute2 sysctl:procps ssh:openssh-client systemd-nspawn:systemd-container
    # The machines can pull no image, so they get the test image from a file.
    [[ ! -s $QUORATE_MACHINES/busybox.tar ]] || return 0
    need_docker
    mkdir -p "$QUORATE_MACHINES"
    docker save --output "$QUORATE_MACHINES/busybox.tar" "$TEST_IMAGE"
}
