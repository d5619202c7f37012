#!/bin/sh
# Runs in an nspawn machine at boot. Docker must write its containers' network settings, so /proc/sys becomes
# writable. Every other directory there belongs to the host's kernel and stays read-only.
set -eu

for directory in /proc/sys/*; do
    [ "$directory" != /proc/sys/net ] || continue
    mount --rbind "$directory" "$directory"
    mount -o remount,bind,ro "$directory"
done
mount -o remount,bind,rw /proc/sys
