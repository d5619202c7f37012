#!/bin/sh
# Runs in an nspawn machine at boot, and makes its mounts more like those of a real one.
set -eu

# Debian's initial RAM disk mounts /run this way.
mount -o remount,bind,nosuid,nodev,noexec /run

# Docker must write its containers' network settings. The other directories belong to the host's kernel.
for directory in /proc/sys/*; do
    [ "$directory" != /proc/sys/net ] || continue
    mount --rbind "$directory" "$directory"
    mount -o remount,bind,ro "$directory"
done
mount -o remount,bind,rw /proc/sys
