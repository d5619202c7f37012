#!/usr/bin/env bash
# Checks that the world simulator detects each bug in src/testkit/mutants, with the invariant that the mutant names.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The first seed of each workload that a mutant can name.
declare -A first_seed=([combined]=2000000000000000 [drains]=3000000000000000 [stacks]=4000000000000000
    [fencing]=5000000000000000)
count=256
# The rarest mutant shows in about one seed of 800, so a single batch can miss it.
max_batches=8
base=${CARGO_TARGET_DIR:-$PWD/target}/world-mutants

# In a shared target directory Cargo could mistake mutated crates for the real ones.
rm -rf "$base/workspace"
mkdir -p "$base/workspace"
cp -R Cargo.toml Cargo.lock chaos config docs proto raft-tests src "$base/workspace"
cargo run --quiet --locked -p quorate-raft-tests --bin quorate-mutate -- "$base/workspace" src/testkit/mutants
cargo build --quiet --locked --manifest-path "$base/workspace/Cargo.toml" --target-dir "$base/target" \
    -p quorate-testkit --example survey
survey=$base/target/debug/examples/survey

# The batches that are known to pass without a mutant, by their first seed.
declare -A sound=()

# detect NAME INVARIANT WORKLOAD: runs batches of seeds with the mutant, until some break the invariant.
detect() {
    local first=${first_seed[$3]}
    local batch start report seeds
    for ((batch = 0; batch < max_batches; batch++)); do
        start=$((first + batch * count))
        if [[ -z ${sound[$start]:-} ]]; then
            SIM_BUG='' "$survey" "$start" "$count" || { echo "error: the seeds fail without a mutant" >&2; exit 1; }
            sound[$start]=1
        fi
        report=$(SIM_BUG=$1 "$survey" "$start" "$count" 2>/dev/null || true)
        seeds=$(awk -v suffix="break \"$2\"" 'index($0, suffix) { sum += $1 } END { print sum + 0 }' <<<"$report")
        if ((seeds > 0)); then
            echo "$1: $seeds of $(((batch + 1) * count)) seeds break \"$2\""
            return 0
        fi
    done
    echo "error: $1 was not detected" >&2
    return 1
}

status=0
for file in src/testkit/mutants/*.mutant; do
    workload=$(sed -n 's/^Workload: //p' "$file")
    detect "$(basename "$file" .mutant)" "$(sed -n 's/^Breaks: //p' "$file")" "${workload:-combined}" || status=1
done
exit "$status"
