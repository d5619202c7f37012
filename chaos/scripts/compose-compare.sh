#!/usr/bin/env bash
# Compares Quorate's behaviour with Docker Compose's: run.sh [--quick] [--backends LIST] [--jobs N] [SCENARIO…]
# QUORATE and CHAOS name prebuilt executables. The cluster backend needs root.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

suite() { PYTHONPATH=$ROOT/chaos python3 -B -m compose "$@"; }
needs() { [[ "$needed " == *" $1 "* ]]; }

# Without micromamba, need_compose relies on a package. Debian has version 2 from release 13 on.
install_packaged_compose() {
    local package
    if have micromamba || ! have apt-cache || (need_compose) 2>/dev/null; then return 0; fi
    as_root apt-get update >/dev/null 2>&1 || true
    for package in docker-compose-v2 docker-compose; do
        if [[ $(LC_ALL=C apt-cache policy "$package") == *Candidate:\ [2-9]* ]]; then
            apt_install "$package"
            return
        fi
    done
}

have python3 || apt_install python3 || fail "python3 is missing and could not be installed"
needed=$(suite --needs "$@")
# --help and --list need no set-up.
if [[ $needed != needs:* ]]; then
    suite "$@"
    exit
fi

trap stop_engine EXIT
if needs cluster; then need_bed; else need_docker; fi
install_packaged_compose
if [[ " $* " == *" --quick "* ]] && ! (need_compose); then
    say "comparing with a recording of Docker Compose instead"
    set -- "$@" --recorded
else
    need_compose
fi
have curl || apt_install curl || fail "curl is missing and could not be installed"
! needs web || "$ROOT/chaos/images.sh" web
if needs dev || needs cluster; then need_programs; fi
QUORATE=$(realpath -m "${QUORATE:-$TARGET/release/quorate}")
CHAOS=$(realpath -m "${CHAOS:-$TARGET/release/chaos}")
export QUORATE CHAOS
suite "$@"
