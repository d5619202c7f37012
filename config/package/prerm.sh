#!/bin/sh
# Removal stops the daemons and their tasks, and takes their containers, devices and firewall rules off the machine. It
# deletes no data. An upgrade touches nothing.
set -e
[ "$1" = remove ] || exit 0

# A broken node must not make the package impossible to remove.
/usr/bin/quorate cluster uninstall --step=deactivate >/dev/null ||
    echo "warning: containers or network settings may remain. To remove them, fix the cause, reinstall and remove again." >&2

[ -d /run/systemd/system ] || exit 0
for unit in /etc/systemd/system/quorate.service /etc/systemd/system/quorate-node-*.service \
    /lib/systemd/system/quorate-agent.service /lib/systemd/system/quorate-manager.service; do
    [ ! -e "$unit" ] || systemctl disable --now --quiet "${unit##*/}" || true
done
