#!/usr/bin/env bash
# The RUSTC_WRAPPER of the `build` stage, for what a Cargo profile cannot express: rustc.sh RUSTC ARGUMENT…
# Cargo does not know of these options, so the results must remain usable by a build without them.
set -euo pipefail

arguments=" $* "
has() { [[ $arguments == *" $1"* ]]; }

options=()
if has '--test '; then
    # Cargo optimises a package as a whole, but its tests, and the copy of the library in its unit tests, never repay that.
    options+=(-C opt-level=0)
elif has '-C opt-level=' && ! has '-C incremental='; then
    # Each unit optimises its own copy of the generic code. Only an incremental build gains from having several.
    options+=(-C codegen-units=1)
fi
if has '--test ' || has '--crate-name quorate '; then
    # The tests start thousands of processes, and each would first relocate a large executable.
    options+=(-C relocation-model=static)
fi
exec ${USERS_RUSTC_WRAPPER:+"$USERS_RUSTC_WRAPPER"} "$@" "${options[@]}"
