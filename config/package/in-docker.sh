#!/usr/bin/env bash
# Runs build.sh in a container, for macOS and other systems that are not Debian: config/package/in-docker.sh [DIRECTORY]
# BUILD_IMAGE names another Debian image with rustup. This script must work with the Bash 3.2 and the BSD tools of macOS.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
if ! docker version >/dev/null 2>&1; then
    echo "error: no Docker engine responds: install and start Docker, and run this again" >&2
    exit 1
fi
out=${1:-$root/target/dist}
mkdir -p "$out"
out=$(cd "$out" && pwd)
rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$root/Cargo.toml")
# In the container, Git would refuse a checkout that belongs to another user.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
# A laptop's processor says nothing about the servers'.
export ARCH=${ARCH:-amd64 arm64}

# Debian 12 is the oldest system that is tested, so its glibc is the one to link with.
docker run --rm --init \
    --volume "$root:/source:ro" \
    --volume "$out:/dist" \
    --volume quorate-build:/build \
    --volume quorate-crates:/usr/local/cargo/registry \
    --env CARGO_TARGET_DIR=/build \
    --env ARCH --env REVISION --env MAINTAINER --env SOURCE_DATE_EPOCH --env CARGO_BUILD_JOBS \
    --env TINI_KILL_PROCESS_GROUP=1 \
    "${BUILD_IMAGE:-rust:$rust-bookworm}" \
    bash -euo pipefail -c '/source/config/package/build.sh /dist | xargs -r chown --reference=/dist'
echo "the packages are in $out"
