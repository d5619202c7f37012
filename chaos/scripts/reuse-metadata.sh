#!/usr/bin/env bash
# Runs rustc, unless it would only check a dependency that was already compiled: reuse-metadata.sh RUSTC ARGUMENT…
# Cargo checks every dependency again for Clippy, although a build leaves the same metadata (.rmeta) behind.
# METADATA_STORE is a directory for one version of rustc. Its entries are named by the inputs of each compilation.
set -euo pipefail

# Cargo caps the lints of exactly those crates that it has downloaded, and their own files never change.
[[ $* == *' --cap-lints allow'* && $* == *' --crate-type lib '* ]] || exec "$@"

inputs=("${OUT_DIR:-}")
dependencies=()
previous=
for argument; do
    case "$previous $argument" in
        '--crate-name '*) crate=$argument ;;
        '--out-dir '*) directory=$argument ;;
        '--extern '*) dependencies+=("${argument#*=}") ;;
        '-C extra-filename='*) suffix=${argument#*=} ;;
        *' --emit='*) outputs=${argument#*=} ;;
        '-C metadata='* | *' --diagnostic-width='*) ;;
        *) inputs+=("$argument") ;;
    esac
    previous=$argument
done

# Metadata is valid only with the very files that it was compiled against. A check knows them by other names.
((${#dependencies[@]} == 0)) || inputs+=("$(cksum "${dependencies[@]}" | cut -d ' ' -f 1,2)")
# A build script may generate other code each time it runs.
[[ ! -d ${OUT_DIR:-} ]] || inputs+=("$(find "$OUT_DIR" -type f -name '*.rs' -exec cksum {} + | sort)")
digest=$(sha256sum <<<"${inputs[*]}")
stored=$METADATA_STORE/$crate-${digest%% *}
metadata=$directory/lib$crate$suffix.rmeta
source_list=$directory/$crate$suffix.d

if [[ $outputs == dep-info,metadata && -e $stored.rmeta ]]; then
    cp "$stored.d" "$source_list"
    # Not a link: Cargo touches this file, which would make the build look outdated.
    exec cp "$stored.rmeta" "$metadata"
fi
"$@"
if [[ $outputs == dep-info,metadata,link ]]; then
    cp "$source_list" "$stored.d"
    cp "$metadata" "$stored.$$"
    # Last, because it marks the entry as complete.
    mv "$stored.$$" "$stored.rmeta"
fi
