#!/usr/bin/env bash
# Compares Quorate's behaviour with Docker Compose's: chaos/drill.sh compose-compare [--quick] [--backends LIST] [--jobs N] [SCENARIO…]
# The cluster backend needs root.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

suite() { e2e e2e.compose "$@"; }
needs() { [[ "$needed " == *" $1 "* ]]; }

# Without micromamba, need_compose relies on a package. Debian has version 2 from release 13 on.
install_packaged_compose() {
    local package
    if have micromamba || ! have apt-cache || (need_compose) 2>/dev/null; then return 0; fi
    locked apt as_root apt-get update >/dev/null 2>&1 || true
    for package in docker-compose-v2 docker-compose; do
        if [[ $(LC_ALL=C apt-cache policy "$package") == *Candidate:\ [2-9]* ]]; then
            apt_install "$package"
            return
        fi
    done
}

needed=$(suite --needs "$@")
# --help and --list need nothing more.
if [[ $needed != needs:* ]]; then
    suite "$@"
    exit
fi

! needs cluster || need_bed
install_packaged_compose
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
