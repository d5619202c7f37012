#!/usr/bin/env bash
# Checks that the world simulator detects each bug in src/testkit/mutants, with the invariant that the mutant names.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The first seeds of the combined workload.
first=2000000000000000
count=256
base=${CARGO_TARGET_DIR:-$PWD/target}/world-mutants

# In a shared target directory Cargo could mistake mutated crates for the real ones.
rm -rf "$base/workspace"
mkdir -p "$base/workspace"
cp -R Cargo.toml Cargo.lock chaos config docs proto raft-tests src "$base/workspace"
cargo run --quiet --locked -p quorate-raft-tests --bin quorate-mutate -- "$base/workspace" src/testkit/mutants
cargo build --quiet --locked --manifest-path "$base/workspace/Cargo.toml" --target-dir "$base/target" \
    -p quorate-testkit --example survey
survey=$base/target/debug/examples/survey

if ! SIM_BUG='' "$survey" "$first" "$count"; then
    echo "error: the seeds fail without a mutant" >&2
    exit 1
fi
status=0
for file in src/testkit/mutants/*.mutant; do
    name=$(basename "$file" .mutant)
    invariant=$(sed -n 's/^Breaks: //p' "$file")
    report=$(SIM_BUG=$name "$survey" "$first" "$count" 2>/dev/null || true)
    seeds=$(awk -v suffix="break \"$invariant\"" 'index($0, suffix) { sum += $1 } END { print sum + 0 }' <<<"$report")
    echo "$name: $seeds of $count seeds break \"$invariant\""
    if ((seeds == 0)); then
        echo "error: $name was not detected" >&2
        status=1
    fi
done
exit "$status"
