#!/usr/bin/env bash
# Builds the Dockerfile of config/compose/patroni as quorate-test/patroni:1, on a base made from Debian's packages.
# Needs root and a running engine.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

BASE=quorate-test/debian:13
# Every host loads the image, so it goes without documentation and PostgreSQL's JIT compiler.
EXCLUDED=('/usr/share/doc/*' '/usr/share/locale/*' '/usr/share/i18n/*' '*/libLLVM*' '*/libz3*' '*/bitcode/*' '*/llvmjit*')

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if ! docker image inspect "$BASE" >/dev/null 2>&1; then
    say "building the image $BASE (once) …"
    have mmdebstrap || apt_install mmdebstrap debian-archive-keyring || fail "mmdebstrap could not be installed"
    # shellcheck disable=SC2016 # The field is apt's, not the shell's.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Identifier: Packages' | sed -n 1p)
    [[ -n $mirror ]] || fail "apt has no Debian mirror: run apt-get update on a Debian host"
    unshare --mount mmdebstrap --quiet --mode=root --variant=minbase --keyring=/usr/share/keyrings/debian-archive-keyring.gpg \
        --dpkgopt=force-unsafe-io "${EXCLUDED[@]/#/--dpkgopt=path-exclude=}" \
        --aptopt='Acquire::Check-Valid-Until "false"' --aptopt='Acquire::Check-Date "false"' \
        --aptopt='Acquire::Languages "none"' --aptopt='DPkg::Post-Invoke { "rm -f /var/cache/apt/archives/*.deb"; }' \
        --aptopt='Dir::Cache::pkgcache ""' --aptopt='Dir::Cache::srcpkgcache ""' \
        trixie "$work/base.tar" "deb $mirror trixie main"
    # As in Debian's own image, installing a package starts no service.
    printf '#!/bin/sh\nexit 101\n' | install -D /dev/stdin "$work/usr/sbin/policy-rc.d"
    tar -C "$work" -rf "$work/base.tar" ./usr/sbin/policy-rc.d
    docker import "$work/base.tar" "$BASE" >/dev/null
fi
docker build --network host --build-arg "BASE=$BASE" --tag quorate-test/patroni:1 "$ROOT/config/compose/patroni/image" \
    >"$work/log" 2>&1 || fail "the image could not be built: $(tail -n 20 "$work/log")"
