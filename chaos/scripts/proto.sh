#!/usr/bin/env bash
# Lints the protos and checks them for breaking changes since the last release (rules: proto/buf.yaml).
#   chaos/scripts/proto.sh            run the checks
#   chaos/scripts/proto.sh release    record proto/baseline.binpb; run it for each release and commit the file
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$ROOT"

baseline=proto/baseline.binpb
need_venv buf buf-bin==1.75.0
buf=$VENV/bin/buf

"$buf" lint proto || fail "the protos break the rules of proto/buf.yaml"
case ${1:-check} in
    release)
        "$buf" build proto --exclude-source-info -o "$baseline"
        say "recorded the compatibility baseline in $baseline"
        ;;
    check)
        "$buf" breaking proto --against "$baseline" ||
            fail "this breaks compatibility with the last release: keep the old field or RPC beside the new one"
        # Self-test: deliberate breaking changes must be detected.
        broken=$(mktemp -d)
        trap 'rm -rf "$broken"' EXIT
        cp -r proto/. "$broken"
        sed -i 's/bool purge = 3;/bool forget = 3;/; /rpc GetJob(/d' "$broken/quorate/api/v1/job.proto"
        sed -i 's/uint64 clock_ms = 6;/uint64 clock_ms = 96;/' "$broken/quorate/raft/v1/raft.proto"
        found=$("$buf" breaking "$broken" --against "$baseline" 2>&1 || true)
        [[ $found == *'"purge" to "forget"'* && $found == *'"GetJob"'* && $found == *raft.proto* ]] ||
            fail "a renamed field, a removed RPC and a renumbered field were not all detected: $found"
        say "the protos pass lint and are compatible with the last release"
        ;;
    *) fail "usage: chaos/scripts/proto.sh [check|release]" ;;
esac
