#!/usr/bin/env bash
# The RUSTC_WRAPPER that need_rustc_wrapper sets, for what a Cargo profile cannot express: rustc.sh RUSTC ARGUMENT…
# Cargo does not know of these options, so the results must remain usable by a build without them.
set -euo pipefail

arguments=" $* "
has() { [[ $arguments == *" $1"* ]]; }
# Cargo names the option only where it differs from the default, which is on without optimisation.
has_assertions() { has '-C debug-assertions=on' || { ! has '-C opt-level=' && ! has '-C debug-assertions=off'; }; }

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
if has '--emit=' && has_assertions; then
    # Keeps `debug_assert!` and overflow checks, but not the checks around every raw pointer and unsafe function of the
    # standard library. Only dependencies use those here. Stable Rust has no option for these checks alone.
    options+=(-C debug-assertions=off -C overflow-checks=on --cfg debug_assertions --allow explicit_builtin_cfgs_in_flags)
fi
exec "${BASH_SOURCE[0]%/*}/reuse-metadata.sh" ${USERS_RUSTC_WRAPPER:+"$USERS_RUSTC_WRAPPER"} "$@" "${options[@]}"
