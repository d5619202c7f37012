# shellcheck shell=sh
# Prints KEY=VALUE lines about the machine, and then a paragraph for each Quorate service. Changes nothing.
state=$1

# Asks the running program, whose file may have been replaced.
version_of() { "/proc/$1/exe" --version 2>/dev/null || true; }

free_space() { df -Pk "$1" | awk 'NR == 2 { print "free=" $4, $6 }'; }

describe_directory() {
    [ ! -f "$1/setup.json" ] || echo "node-dir=$1"
    [ ! -f "$1/tls/node.pem" ] || sed 's/^/certificate=/' "$1/tls/node.pem"
    if [ -f "$1/header" ]; then
        echo "manager-dir=$1"
        sed -n 's/^node /manager=/p; s/^cluster /cluster=/p' "$1/header"
    fi
    if [ -f "$1/identity.json" ]; then
        echo "agent-dir=$1"
        echo "agent=$(sed -n 's/.*"node": *"\([^"]*\)".*/\1/p' "$1/identity.json")"
        daemon=$(cat "$1/network/lock" 2>/dev/null) || return 0
        if tr '\0' ' ' 2>/dev/null <"/proc/$daemon/cmdline" | grep -q ' agent-shim --network '; then
            echo "network=$(version_of "$daemon")"
        fi
    fi
}

echo "hostname=$(uname -n)"
echo "claim=$(cat /run/quorate-upgrade.claim 2>/dev/null)"
echo "dpkg=$(dpkg-query --show --showformat='${db:Status-Status}' quorate 2>/dev/null)"
for directory in /var/cache /var/lib /usr/bin /usr/local; do free_space "$directory"; done

units=$(systemctl list-units --all --plain --no-legend --full \
    quorate.service quorate-manager.service quorate-agent.service 'quorate-node-*.service' | awk '{ print $1 }')
for unit in $units; do
    printf '\nunit=%s\n' "$unit"
    echo "baseline=$(cat "$state/$unit.baseline" 2>/dev/null)"
    pid=$(systemctl show --property MainPID --value "$unit")
    [ -e "/proc/$pid" ] || continue
    executable=$(tr '\0' '\n' <"/proc/$pid/cmdline" | head -n 1)
    echo "pid=$pid"
    echo "executable=$executable"
    [ "${executable##*/}" = quorate ] || continue
    echo "running=$(version_of "$pid")"
    echo "installed=$("$executable" --version 2>/dev/null)"
    # A daemon locks its data directories, however they were configured.
    find "/proc/$pid/fd" -lname '*/lock' -printf '%l\n' 2>/dev/null | sort -u | while read -r lock; do
        describe_directory "${lock%/lock}"
    done
done
