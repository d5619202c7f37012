#!/usr/bin/env bash
# Guards the client-only build: it contains none of a node's crates, and compiles without a warning.
# With --library the client library is linted alone, with the few features that it asks for.
# With --macos the client is compiled and linked for Apple silicon, with Zig as the C compiler.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$ROOT"

client=(--locked --package quorate --no-default-features)

# lint CRATES: lints our own crates in the output of `cargo tree`, with only the features that they ask of each other.
lint() {
    local selection
    # quorate-proto takes longest and has no features, so the `clippy` stage has linted the same code.
    mapfile -t selection < <(awk '/^quorate/ && $1 != "quorate-proto" { print "--package=" $1 }' <<<"$1" | sort -u)
    cargo clippy --locked "${selection[@]}" --no-default-features --no-deps -- -D warnings
}

library_crates() { cargo tree --locked --package quorate-client --edges normal --prefix none --format '{p}'; }

check_here() {
    local crates
    crates=$(cargo tree "${client[@]}" --edges normal --prefix none --format '{p}')
    if grep -E '^(quorate-(daemon|manager|agent|runtime|network|gateway|raft)|bollard|openraft|metrics-exporter-prometheus|nix|sd-notify) ' <<<"$crates" >&2; then
        fail "the client depends on these crates of a node; make them part of the feature 'server'"
    fi
    lint "$crates"

    crates=$(library_crates)
    if grep '^quorate-state ' <<<"$crates" >&2; then
        fail "the client library depends on the state machine; keep that code behind quorate-wire's feature 'state'"
    fi
}

lint_library() {
    local crates
    crates=$(library_crates)
    lint "$crates"
}

build_for_macos() {
    local platform=aarch64-apple-darwin
    need_rust_target "$platform"
    need_venv zig ziglang==0.17.1 cargo-zigbuild==0.24.1
    PATH=$VENV/bin:$PATH cargo-zigbuild build "${client[@]}" --profile quick --target "$platform" --target-dir "$TARGET/macos"
}

case ${1:-} in
    '') check_here ;;
    --library) lint_library ;;
    --macos) build_for_macos ;;
    *) fail "usage: chaos/scripts/client.sh [--library|--macos]" ;;
esac
