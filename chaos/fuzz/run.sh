#!/usr/bin/env bash
# Runs fuzz targets one after another, by default all of them for ten minutes each. See README.md.
#   chaos/fuzz/run.sh [--seconds N] [TARGET…]
#   chaos/fuzz/run.sh --replay FILE TARGET
#   chaos/fuzz/run.sh --build
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

FUZZ=$ROOT/chaos/fuzz
WORK=$TARGET/fuzz
CARGO_FUZZ_VERSION=0.13.2
USAGE="usage: chaos/fuzz/run.sh [--seconds N | --replay FILE | --build] [TARGET…]"

need_fuzzer() {
    need_toolchain
    have c++ || apt_install g++ || fail "libFuzzer needs a C++ compiler (c++), which could not be installed"
    have cargo-fuzz && return 0
    say "installing cargo-fuzz (once) …"
    cargo install cargo-fuzz --version "$CARGO_FUZZ_VERSION" --locked --debug --root "$TOOLS" ||
        fail "cargo-fuzz could not be installed"
}

# Prints the directories with a target's first inputs. The repository's examples keep up with new fields.
seeds() {
    [[ ! -d $FUZZ/seeds/$1 ]] || printf '%s\n' "$FUZZ/seeds/$1"
    case $1 in
        jobfile) printf '%s\n' "$ROOT/config/jobs" "$ROOT"/chaos/golden/*/jobs ;;
        compose) printf '%s\n' "$ROOT/src/compose/tests/projects" ;;
        dotenv) printf '%s\n' "$ROOT/src/compose/tests/projects/variables" ;;
    esac
}

# Prints a target's dictionary. Field names come from their definitions.
dictionary() {
    [[ ! -f $FUZZ/dictionaries/$1.dict ]] || cat "$FUZZ/dictionaries/$1.dict"
    case $1 in
        jobfile) cut -s -d '|' -f 2 "$ROOT/docs/reference/job.md" | words '"&: "' ;;
        compose) cut -s -d '|' -f 1 "$ROOT/src/compose/keys.txt" | words '"&: "' ;;
        connect)
            grep -rhoE '\w+ = [0-9]+' "$ROOT"/proto/quorate/{api,common} | words '"\\"&\\":"'
            grep -rhoP 'rpc \K\w+' "$ROOT/proto/quorate/api" | words '"&\\x0a"'
            ;;
    esac
    case $1 in jobfile | compose) cat "$FUZZ/dictionaries/yaml.dict" ;; esac
}

# words REPLACEMENT: prints each distinct word of its input, rewritten by sed.
words() { grep -oE '[A-Za-z][A-Za-z0-9_-]+' | sort -u | sed "s/.*/$1/"; }

max_input_bytes() {
    case $1 in
        constraint | cron | journal | traefik) echo 1024 ;;
        dns | dotenv) echo 4096 ;;
        *) echo 8192 ;;
    esac
}

fuzz() {
    local name=$1 log=$WORK/logs/$1.log directories
    mapfile -t directories < <(seeds "$name")
    mkdir -p "$WORK/corpus/$name" "$WORK/findings" "$WORK/logs"
    { echo '# libFuzzer refuses an empty file.'; dictionary "$name"; } >"$scratch/dictionary"
    # libFuzzer adds new inputs to the first directory only.
    if ! TMPDIR=$scratch "$programs/$name" "${limits[@]}" -max_total_time="$seconds" -print_final_stats=1 -print_funcs=0 \
        -max_len="$(max_input_bytes "$name")" -dict="$scratch/dictionary" -artifact_prefix="$WORK/findings/$name-" \
        "$WORK/corpus/$name" "${directories[@]}" >"$log" 2>&1; then
        grep -av '^#[0-9]' "$log" | tail -n 30 | cut -c 1-1000 >&2
        say "$name failed (log: $log); repeat it with: chaos/fuzz/run.sh --replay FILE $name"
        return 1
    fi
    say "$name: $(grep -a '^Done' "$log")"
}

seconds=600
replay=""
only_builds=""
targets=()
while (($# > 0)); do
    case $1 in
        --seconds)
            [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || fail "--seconds needs a positive number; $USAGE"
            seconds=$2
            shift
            ;;
        --replay)
            [[ -f ${2:-} ]] || fail "--replay needs an existing file; $USAGE"
            replay=$2
            shift
            ;;
        --build) only_builds=yes ;;
        -h | --help) say "$USAGE"; exit 0 ;;
        *) targets+=("$1") ;;
    esac
    shift
done
mapfile -t known < <(basename -s .rs "$FUZZ"/targets/*.rs)
for name in "${targets[@]}"; do
    [[ -f $FUZZ/targets/$name.rs ]] || fail "unknown target '$name'; use any of: ${known[*]}"
done
[[ -z $replay ]] || ((${#targets[@]} == 1)) || fail "--replay needs exactly one target; $USAGE"
((${#targets[@]} > 0)) || targets=("${known[@]}")

need_fuzzer
host=$(rustc --print host-tuple)
programs=$WORK/$host/debug
limits=(-timeout=20 -rss_limit_mb=1024)
# Sanitizers need a nightly compiler.
(cd "$ROOT" && cargo fuzz build --fuzz-dir "$FUZZ" --target "$host" --target-dir "$WORK" --dev --sanitizer none)
[[ -z $only_builds ]] || exit 0

# Three targets write files for every input, and the journal flushes them.
scratch=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d)
trap 'rm -rf "$scratch"' EXIT
if [[ -n $replay ]]; then
    TMPDIR=$scratch "$programs/${targets[0]}" "${limits[@]}" "$replay"
    exit
fi
failed=()
for name in "${targets[@]}"; do
    fuzz "$name" || failed+=("$name")
done
((${#failed[@]} == 0)) || fail "these targets failed: ${failed[*]}"
