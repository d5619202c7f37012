#!/usr/bin/env bash
# Prints the path of the last release's executable, building it from git history on first use.
#   chaos/scripts/released.sh              an unoptimized build, for drills
#   chaos/scripts/released.sh --optimized  a release build, for benchmarks
#   chaos/scripts/released.sh --commit     prints the release's commit instead
# QUORATE_RELEASED names a prebuilt executable to use instead.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

VERSION=0.5.0
COMMIT=5faa2feb95e74f3f32ec95b5db1f8435a8f0cdcf

case $* in
    '')
        profile=quick
        features=(--no-default-features --features server)
        cache=$TARGET/released/$COMMIT
        ;;
    --optimized)
        profile=release
        features=()
        cache=$TARGET/released/$COMMIT-optimized
        ;;
    --commit)
        printf '%s\n' "$COMMIT"
        exit
        ;;
    *) fail "usage: chaos/scripts/released.sh [--optimized | --commit]" ;;
esac

is_the_release() {
    local found
    found=$("$1" --version) || fail "cannot run $1"
    [[ "$found " == "quorate $VERSION "* ]]
}

build() {
    have git || apt_install git || fail "git is missing and could not be installed"
    git -C "$ROOT" cat-file -e "$COMMIT^{commit}" 2>/dev/null ||
        fail "release $VERSION (commit ${COMMIT:0:7}) is not in this checkout's history." \
            "In a shallow clone run 'git fetch --unshallow', or set QUORATE_RELEASED to a quorate $VERSION executable."
    need_toolchain
    say "building quorate $VERSION (once) …"
    mkdir -p "$cache/source"
    git -C "$ROOT" archive "$COMMIT" | tar -x -C "$cache/source"
    (cd "$cache/source" && cargo build --locked --profile "$profile" -p quorate "${features[@]}" --target-dir target >&2)
    mv "$cache/source/target/$profile/quorate" "$cache/quorate"
    rm -rf "$cache/source"
}

if [[ -n ${QUORATE_RELEASED:-} ]]; then
    is_the_release "$QUORATE_RELEASED" || fail "QUORATE_RELEASED names $QUORATE_RELEASED, which is not quorate $VERSION"
    realpath "$QUORATE_RELEASED"
    exit
fi
# A build removes its sources, so a second drill must wait for the first. With `locked`, a failed step would not end the build.
mkdir -p "$cache"
exec {lock}>"$cache/lock"
flock "$lock"
[[ -x $cache/quorate ]] || build {lock}>&-
is_the_release "$cache/quorate" || fail "$cache/quorate is not quorate $VERSION; delete it and try again"
printf '%s\n' "$cache/quorate"
