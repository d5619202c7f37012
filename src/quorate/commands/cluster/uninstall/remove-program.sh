# shellcheck shell=sh
# Removes the Debian package and the files of the tarball, and prints the outcome. The parameter is the executable that
# asks for this, or empty. One that neither of them has installed leaves them alone.
case $(id -u):$1 in
    0: | 0:/usr/bin/quorate | 0:/usr/local/bin/quorate) ;;
    *)
        echo "the node is gone, and $1 stays"
        exit 0
        ;;
esac

for unit in /etc/systemd/system/quorate*.service /etc/systemd/system/*.wants/quorate*.service; do
    [ -e "$unit" ] || continue
    echo "$unit still uses it. For a node, add its --data-dir; for a separate daemon, disable the unit." >&2
    exit 1
done

# The package does the same before its removal.
[ ! -x /usr/local/bin/quorate ] || /usr/local/bin/quorate cluster uninstall --step=deactivate >/dev/null

case $(dpkg-query --show --showformat='${db:Status-Status}' quorate 2>/dev/null || true) in
    '' | not-installed) ;;
    *)
        # The output goes to a file, so that a dropped connection cannot interrupt dpkg.
        log=$(mktemp)
        trap 'rm -f "$log"' EXIT
        dpkg --purge quorate >"$log" 2>&1 || {
            tail -n 12 "$log" >&2
            exit 1
        }
        ;;
esac

share=/usr/local/share
rm -rf "$share/doc/quorate" "$share"/man/man?/quorate.* "$share"/man/man?/quorate-* \
    "$share/bash-completion/completions/quorate" "$share/zsh/site-functions/_quorate" \
    "$share/fish/vendor_completions.d/quorate.fish" \
    /var/lib/quorate-upgrade /var/cache/quorate-upload.* /run/quorate-fencing /run/quorate-upgrade.claim
systemctl reset-failed 'quorate*' 2>/dev/null || true
# Last, so that the command can be repeated until here.
rm -f /usr/local/bin/quorate
echo "Quorate was removed"
