#!/usr/bin/env bash
# Builds what the machine drills install: packages.sh DIRECTORY current|released
# `current` packages QUORATE, or the release build. `released` packages the last release with that commit's own scripts.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

out=$1

case $2 in
    current)
        need_programs
        QUORATE=${QUORATE:-$TARGET/release/quorate}
        sources=$ROOT
        ;;
    released)
        QUORATE=$("$ROOT/chaos/scripts/released.sh")
        commit=$("$ROOT/chaos/scripts/released.sh" --commit)
        sources=$(mktemp -d)
        trap 'rm -rf "$sources"' EXIT
        git -C "$ROOT" archive "$commit" | tar -x -C "$sources"
        ;;
    *) fail "name current or released" ;;
esac

inputs=$(cd "$sources" && find config/package config/systemd -type f | sort | xargs cat "$QUORATE" | cksum)
[[ $(cat "$out/inputs" 2>/dev/null) != "$inputs" ]] || exit 0
say "packaging $QUORATE …"
rm -rf "$out"
QUORATE=$QUORATE "$sources/config/package/build.sh" "$out" >/dev/null
echo "$inputs" >"$out/inputs"
