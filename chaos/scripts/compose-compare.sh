#!/usr/bin/env bash
# Compares Quorate's behaviour with Docker Compose's: chaos/drill.sh compose-compare [--quick] [--backends LIST] [--jobs N] [SCENARIO…]
# The cluster backend needs root.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

suite() { e2e e2e.compose "$@"; }
needs() { [[ "$needed " == *" $1 "* ]]; }

needed=$(suite --needs "$@")
# --help and --list need nothing more.
if [[ $needed != needs:* ]]; then
    suite "$@"
    exit
fi

! needs cluster || need_bed
if [[ " $* " == *" --quick "* ]] && ! (need_compose); then
    say "comparing with a recording of Docker Compose instead"
    set -- "$@" --recorded
else
    need_compose
fi
need_commands curl
! needs web || need_images web
! needs registry || need_registry
suite "$@"
