#!/usr/bin/env bash
# Builds and runs the deterministic Raft simulation (raft-tests/sim).
#   sim.sh one SEED                              run one seed; SIM_TRACE=1 traces it, SIM_BUG=NAME enables a mutant
#   sim.sh many FIRST COUNT SECONDS JOBS [MIN]   run consecutive seeds; fail if fewer than MIN finish in time
#   sim.sh gate SECONDS JOBS                     run the regression seeds, then 300 to 320 derived from the sources
#   sim.sh bugs JOBS                             check that every mutant is detected
#   sim.sh build                                 only build
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../chaos/scripts/lib.sh"
cd "$ROOT"

base=$TARGET
workspace=$PWD
target=$base/sim

if [[ -n ${SIM_BUG:-} && ! -f raft-tests/mutants/$SIM_BUG.mutant ]]; then
    echo "error: SIM_BUG names an unknown mutant, $SIM_BUG; see raft-tests/mutants" >&2
    exit 2
fi
if [[ ${1:-} == bugs || -n ${SIM_BUG:-} ]]; then
    # In a shared target directory Cargo could mistake mutated crates for the real ones. Start from a copy
    # instead: third-party crates are reused, and ours are rebuilt because their sources are newer.
    workspace=$base/mutants/workspace
    target=$base/mutants/target
    rm -rf "$workspace"
    mkdir -p "$workspace"
    if [[ ! -d $target && -d $base/sim ]]; then
        cp -aT --reflink=auto "$base/sim" "$target.tmp"
        mv "$target.tmp" "$target"
    fi
    cp -R Cargo.toml Cargo.lock chaos config docs proto raft-tests src "$workspace"
    cargo run --quiet --locked -p quorate-raft-tests --bin quorate-mutate -- "$workspace"
fi

# These flags seed Tokio and switch our crates to the simulated environment. They affect every crate, hence
# the separate target directory.
export RUSTFLAGS="--cfg tokio_unstable --cfg quorate_sim"
export CARGO_TARGET_DIR=$target
# Seeds that failed run first until they pass.
export SIM_FAILED=$target/failed.txt
cargo build --quiet --locked --manifest-path "$workspace/Cargo.toml" --profile simulation \
    -p quorate-raft-tests --bin quorate-sim
case ${1:-} in
build) exit 0 ;;
gate)
    first=$(seed_of_sources)
    echo "running seeds from $first; to repeat one: raft-tests/sim.sh one SEED"
    set -- many "$first" 320 "${2:?SECONDS}" "${3:?JOBS}" 300
    ;;
esac
exec "$target/simulation/quorate-sim" "$@"
