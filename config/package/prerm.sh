#!/bin/sh
# Removal stops the daemons and their tasks, and takes their containers, devices and firewall rules off the machine. It
# deletes no data. An upgrade touches nothing.
set -e
[ "$1" = remove ] || exit 0

runs_package() { grep -qs '^ExecStart="\?/usr/bin/quorate"\? ' "$1"; }

for unit in /etc/systemd/system/quorate.service /etc/systemd/system/quorate-node-*.service; do
    # Such a node has its own executable, and does not depend on this package.
    if [ -e "$unit" ] && ! runs_package "$unit"; then
        echo "note: ${unit##*/} runs another executable, so no container, device or rule is removed." >&2
        has_other_node=yes
    fi
done

# A broken node must not make the package impossible to remove.
[ -n "${has_other_node-}" ] || /usr/bin/quorate cluster uninstall --step=deactivate >/dev/null ||
    echo "warning: containers or network settings may remain. To remove them, fix the cause, reinstall and remove again." >&2

[ -d /run/systemd/system ] || exit 0
for unit in /etc/systemd/system/quorate.service /etc/systemd/system/quorate-node-*.service \
    /lib/systemd/system/quorate-agent.service /lib/systemd/system/quorate-manager.service; do
    ! runs_package "$unit" || systemctl disable --now --quiet "${unit##*/}" || true
done
