# shellcheck shell=sh
# Returns this machine to the executable that it ran before `quorate cluster upgrade`. Tasks keep running.
# With --force, it restarts a manager even if the quorum seems to need it.
# With --for-restore, it leaves the services stopped and sets the manager's data aside, ready for restoring a backup.
set -eu
# The upgrade sets these above. The lists have one item per line.
: "${state:?}" "${executable:?}" "${units:?}" "${managers?}" "${manager_dirs?}" "${cluster_version:?}"
IFS='
'

fail() {
    echo "error: $1" >&2
    exit 1
}

put_back() {
    install -m 755 "$state/previous" "$executable.previous"
    sync -d "$executable.previous"
    mv -f "$executable.previous" "$executable"
    # Without its claim, an upgrade that is still running stops.
    rm -f "$state"/*.baseline /run/quorate-upgrade.claim
}

reports() { printf '%s\n' "$status" | grep -q "$1"; }

# If no manager responds, there is no quorum to lose, and an old manager finds out by itself whether it can follow.
check_cluster() {
    status=$("$executable" cluster status --output json 2>/dev/null) || true
    # The new executable may be what is broken.
    reports clusterVersion || status=$("$state/previous" cluster status --output json 2>/dev/null) || true
    now=$(printf '%s\n' "$status" | sed -n 's/.*"clusterVersion": *\([0-9]*\).*/\1/p' | sort -n | tail -n 1)
    [ "${now:-0}" -le "$cluster_version" ] ||
        fail "the cluster version has risen to $now, so only a backup leads back: see docs/operate/upgrades.md"
    [ -n "$now" ] || echo "warning: no manager responds here, so the quorum and the cluster version were not checked" >&2
    # With fewer than three voters, no restart keeps the quorum.
    if [ "$option" = --force ] || reports '"voters": [12]\b'; then return; fi
    if reports '^  "leader": "[^"]' && reports '"tolerates": 0'; then
        for name in $managers; do
            ! reports "\"manager\": \"$name\"" || fail "a manager is unhealthy, so the quorum needs $name.
Repair that one first (quorate cluster status), or add --force if it is $name itself."
        done
    fi
}

exec 9>/run/quorate-setup.lock
flock -n 9 || { echo "waiting for a step of the upgrade to end" && flock 9; }

option=$*
case $option in
    '' | --force)
        [ -z "$managers" ] || check_cluster
        put_back
        for unit in $units; do
            pid=$(systemctl show --property MainPID --value "$unit")
            cmp -s "/proc/$pid/exe" "$executable" || systemctl restart "$unit"
        done
        ;;
    --for-restore)
        for unit in $units; do systemctl stop "$unit"; done
        put_back
        for directory in $manager_dirs; do
            [ -f "$directory/header" ] || continue
            aside=$(mktemp -d "$directory.upgraded.XXXX")
            # The directory itself may be a mount point, and keeps its owner.
            find "$directory" -mindepth 1 -maxdepth 1 ! -name tls -exec mv -t "$aside" {} +
            echo "the manager's data is now in $aside"
        done
        ;;
    *) fail "usage: sh $0 [--force | --for-restore]" ;;
esac
echo "$("$executable" --version) is installed"
