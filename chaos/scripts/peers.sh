#!/usr/bin/env bash
# Compares Quorate with Nomad and Docker Swarm in the test bed: chaos/drill.sh peers [OPTION…]
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# With another version, check that system_nomad.py still disables every cloud fingerprinter.
NOMAD_VERSION=1.11.3
export TARGET NOMAD=$TOOLS/nomad/bin/nomad

need_nomad() {
    compgen -G "$TOOLS/nomad/conda-meta/nomad-$NOMAD_VERSION-*" >/dev/null && return 0
    have micromamba || fail "Nomad comes from conda-forge: install micromamba, or leave Nomad out with --systems"
    say "installing Nomad $NOMAD_VERSION (conda-forge) …"
    rm -rf "$TOOLS/nomad"
    micromamba create --quiet --yes --prefix "$TOOLS/nomad" --override-channels --channel conda-forge \
        "nomad=$NOMAD_VERSION" >&2 || fail "Nomad could not be installed"
}

# Nomad's clients create cgroups of a fixed name. The kernel refuses to remove one that is in use.
clean_up() {
    [[ -n $had_cgroups ]] || rmdir /sys/fs/cgroup/{*/nomad,nomad.slice}/{share*,reserve*,} 2>/dev/null || true
    stop_engine
}

compare() { e2e e2e.peers.compare "$@"; }

case " $* " in *" --help "* | *" -h "* | *" --list "*) compare "$@"; exit ;; esac
systems=$(compare "$@" --list)
had_cgroups=$(find /sys/fs/cgroup -maxdepth 2 -name 'nomad*')
trap clean_up EXIT
need_bed
need_balancers
need_commands openssl /usr/sbin/keepalived:keepalived
[[ $systems != *nomad* ]] || need_nomad
if [[ $systems == *quorate-released* ]]; then
    RELEASED=$("$ROOT/chaos/scripts/released.sh" --optimized)
    export RELEASED
fi
compare "$@"
