#!/bin/sh
# Starts and restarts nothing: unattended upgrades could otherwise take down a majority of the managers at once.
set -e
[ "$1" = configure ] || exit 0

# The user of quorate-manager.service.
getent passwd quorate >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/quorate --shell /usr/sbin/nologin quorate
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

if [ -n "${2:-}" ]; then
    echo "Quorate's services were not restarted. 'quorate cluster upgrade' does that in a safe order."
else
    echo "Run 'quorate cluster init' on the first machine, and the join command that it prints on the others."
fi
