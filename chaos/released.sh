#!/usr/bin/env bash
# Prints the path of the last release's executable, building it from git history on first use.
# With --optimized it is a release build, for benchmarks. QUORATE_RELEASED names a prebuilt executable to use instead.
set -euo pipefail
# shellcheck source=chaos/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

version=0.1.0
commit=acb9814f1a4cd48729f33ee7ab018ae58711d179
case "$*" in
"") profile=dev output=debug cache=$TARGET/released/$commit ;;
--optimized) profile=release output=release cache=$TARGET/released/$commit-optimized ;;
*) fail "usage: chaos/released.sh [--optimized]" ;;
esac
binary=${QUORATE_RELEASED:-$cache/quorate}

if [[ -z ${QUORATE_RELEASED:-} && ! -x $binary ]]; then
    have git || apt_install git || fail "git is missing and could not be installed"
    git -C "$ROOT" cat-file -e "$commit^{commit}" 2>/dev/null ||
        fail "release $version (commit ${commit:0:7}) is not in this checkout's history." \
            "In a shallow clone run 'git fetch --unshallow', or set QUORATE_RELEASED to a quorate $version executable."
    need_toolchain
    say "building quorate $version (once) …"
    mkdir -p "$cache/source"
    git -C "$ROOT" archive "$commit" | tar -x -C "$cache/source"
    (
        cd "$cache/source"
        CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
            cargo build --locked --profile "$profile" -p quorate --target-dir target >&2
    )
    mv "$cache/source/target/$output/quorate" "$binary"
    rm -rf "$cache/source"
fi
found=$("$binary" --version) || fail "cannot run $binary"
[[ "$found " == "quorate $version "* ]] || fail "$binary is '$found', expected quorate $version"
printf '%s\n' "$binary"
