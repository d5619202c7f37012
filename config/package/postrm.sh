#!/bin/sh
# Neither removal nor a purge deletes cluster state, volumes or backups.
set -e

# What `cluster init` and `cluster join` have installed for the package's executable.
remove_node_units() {
    for unit in /etc/systemd/system/quorate.service /etc/systemd/system/quorate-node-*.service; do
        grep -qs '^ExecStart="\?/usr/bin/quorate"\? ' "$unit" || continue
        name=$(basename "$unit" .service)
        rm -f "$unit" "/etc/systemd/system/system.slice.d/10-$name-unit.conf" "/etc/needrestart/conf.d/$name-unit.conf"
    done
    rmdir /etc/systemd/system/system.slice.d 2>/dev/null || true
}

if [ "$1" = purge ]; then
    remove_node_units
    # The previous executable, which `quorate cluster upgrade` has kept.
    rm -rf /var/lib/quorate-upgrade
fi
case $1 in
    remove | purge)
        [ ! -d /run/systemd/system ] || systemctl daemon-reload || true
        [ ! -d /var/lib/quorate ] || echo "Quorate's data remains in /var/lib/quorate."
        ;;
esac
