# shellcheck shell=sh
# The steps of an upgrade, other than the installation. Parameters: the state directory, the ID of the command's run,
# the step, and the step's own.
state=$1
run=$2
step=$3
shift 3
claim=/run/quorate-upgrade.claim

# Replaces a file of the state directory with standard input, atomically and durably. Without -d, the sync of
# uutils flushes every file system.
store() {
    mkdir -p "$state"
    cat >"$state/$1.new"
    sync -d "$state/$1.new"
    mv -f "$state/$1.new" "$state/$1"
    sync -d "$state"
}

# The latest run owns the machine. Unlike a lock, this leaves nothing to clear after a client has died.
[ "$step" != claim ] || echo "$run" >"$claim"
if [ "$(cat "$claim" 2>/dev/null)" != "$run" ]; then
    echo superseded
    exit 1
fi

umask 077
case $step in
    keep) # PID ROLLBACK-SCRIPT
        # From the process, because the installed file may already be the new one.
        store previous <"/proc/$1/exe"
        chmod u+x "$state/previous"
        printf '%s' "$2" | store roll-back
        ;;
    record) # UNIT BASELINE
        printf '%s\n' "$2" | store "$1.baseline"
        ;;
    restart) # UNIT BASELINE
        printf '%s\n' "$2" | store "$1.baseline"
        # systemd completes the restart even if the connection drops. The client waits for a slow start (124), because
        # this script's lock keeps a rollback out.
        timeout 30 systemctl restart "$1" || [ $? = 124 ] || {
            journalctl --unit "$1" --lines 8 --output cat --no-pager >&2
            exit 1
        }
        ;;
    accept) # UNIT
        rm -f "$state/$1.baseline"
        ;;
esac
