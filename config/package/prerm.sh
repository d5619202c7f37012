#!/bin/sh
# Removal stops the daemons. An upgrade leaves them running.
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    # Patterns match loaded units only.
    systemctl stop quorate.service quorate-manager.service quorate-agent.service 'quorate-node-*.service' || true
fi
