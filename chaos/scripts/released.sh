#!/usr/bin/env bash
# Prints the path of a release's executable, building it from git history on first use: released.sh [--optimized] [VERSION]
# The default is the last release. With --optimized it is a release build, for benchmarks.
# QUORATE_RELEASED lists prebuilt executables, separated by colons. One of the requested version is used instead.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

declare -A COMMITS=(
    [0.1.0]=acb9814f1a4cd48729f33ee7ab018ae58711d179
    [0.2.0]=b5938aa1dd000affc8f1738b9b3542fcf22a0cf6
    [0.3.0]=4968099a7d0a80a78f15c5792a6747d0fad10b98
    [0.4.0]=2ec9aa035f6a3a97384ae6d4a6a42de4aaedb6b5
    [0.5.0]=5faa2feb95e74f3f32ec95b5db1f8435a8f0cdcf
)
version=0.5.0
profile=dev
output=debug
suffix=""
for argument; do
    if [[ $argument == --optimized ]]; then
        profile=release
        output=release
        suffix=-optimized
    elif [[ -n $argument && -v COMMITS[$argument] ]]; then
        version=$argument
    else
        fail "usage: chaos/scripts/released.sh [--optimized] [VERSION]; the releases are ${!COMMITS[*]}"
    fi
done
commit=${COMMITS[$version]}
cache=$TARGET/released/$commit$suffix

is_requested_version() {
    local found
    found=$("$1" --version) || fail "cannot run $1"
    [[ "$found " == "quorate $version "* ]]
}

build() {
    local crate
    local unoptimized=()
    # The releases optimise these for their own simulations, which takes a third of the build. A drill does not need it.
    for crate in base model state scheduler orchestrator; do
        unoptimized+=(--config "profile.dev.package.quorate-$crate.opt-level=0")
    done
    have git || apt_install git || fail "git is missing and could not be installed"
    git -C "$ROOT" cat-file -e "$commit^{commit}" 2>/dev/null ||
        fail "release $version (commit ${commit:0:7}) is not in this checkout's history." \
            "In a shallow clone run 'git fetch --unshallow', or add a quorate $version executable to QUORATE_RELEASED."
    need_toolchain
    say "building quorate $version (once) …"
    mkdir -p "$cache/source"
    git -C "$ROOT" archive "$commit" | tar -x -C "$cache/source"
    (
        cd "$cache/source"
        CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
            cargo build --locked --profile "$profile" "${unoptimized[@]}" -p quorate --target-dir target >&2
    )
    mv "$cache/source/target/$output/quorate" "$cache/quorate"
    rm -rf "$cache/source"
}

IFS=: read -ra prebuilt <<<"${QUORATE_RELEASED:-}"
for binary in "${prebuilt[@]}"; do
    if is_requested_version "$binary"; then
        realpath "$binary"
        exit
    fi
done
# A build removes its sources, so a second drill must wait for the first. With `locked`, a failed step would not end the build.
mkdir -p "$cache"
exec {lock}>"$cache/lock"
flock "$lock"
[[ -x $cache/quorate ]] || build {lock}>&-
is_requested_version "$cache/quorate" || fail "$cache/quorate is not quorate $version; delete it and try again"
printf '%s\n' "$cache/quorate"
