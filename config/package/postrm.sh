#!/bin/sh
# Neither removal nor a purge deletes cluster state, volumes or backups.
set -e
case $1 in
    remove | purge)
        [ ! -d /run/systemd/system ] || systemctl daemon-reload || true
        [ ! -d /var/lib/quorate ] || echo "Quorate's data remains in /var/lib/quorate."
        ;;
esac
# The previous executable, which `quorate cluster upgrade` has kept.
[ "$1" != purge ] || rm -rf /var/lib/quorate-upgrade
