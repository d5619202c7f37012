# shellcheck shell=sh
# Checks and installs an uploaded package. Parameters: the action, deb or tarball, its path, and its size in bytes.
# The action is install, upgrade, or check, which only tests an upgrade and prints the version of the new executable.
# Prints a one-word cause on standard output if the package does not suit the machine. Follows apt.sh.
action=$1
kind=$2
upload=$3
size=$4
work=$(dirname "$upload")
log=$work/log
# Below /usr/local, because /var may be mounted noexec, and so that the executable can be renamed into place.
files=/usr/local/.quorate-install
trap 'rm -rf "$files"; [ "$action" = check ] || rm -rf "$work"' EXIT

refuse() {
    echo "$1"
    echo "$2" >&2
    exit 1
}

apt_install() {
    # An upgrade must leave the container engine alone. After a rollback, dpkg already lists the new version.
    [ "$action" = install ] || set -- --no-install-recommends --reinstall "$@"
    # Otherwise apt removes whatever conflicts with a recommendation.
    apt_get install --no-remove "$@" "$upload"
}

# apt knows nothing of snaps, and would install a second engine beside this one.
has_docker_snap() { [ -e /snap/bin/docker ] || [ -e /var/lib/snapd/snap/bin/docker ]; }

# drbd-utils recommends a mail server, which would take port 25. apt leaves an installed package's recommendations alone.
install_drbd_alone() {
    [ "$action" = install ] || return 0
    ! is_installed drbd-utils || return 0
    apt_get install --no-remove --no-install-recommends drbd-utils </dev/null && apt-mark auto drbd-utils >"$log" 2>&1
}

install_with_recommendations() {
    ! has_docker_snap && install_drbd_alone && apt_install
}

# Installs the package, and then each of its recommendations that the machine can have.
install_one_by_one() {
    apt_install --no-install-recommends || refuse failed "$(tail -n 12 "$log")"
    [ "$action" = install ] || return 0
    dpkg-deb --field "$upload" Recommends | tr , '\n' | while read -r wanted; do
        case $wanted in
            '') continue ;;
            docker*) ! has_docker_snap || continue ;;
        esac
        apt_get satisfy --no-remove "$wanted" </dev/null ||
            echo "not installing $wanted, which conflicts with an installed package or is unavailable" >&2
    done
}

read_version() {
    version=$("$1" --version 2>"$log") ||
        refuse architecture "its executable does not run on this $(uname -m) machine: $(head -n 1 "$log")"
}

check_deb() {
    apt_install --simulate || refuse dependencies "$(tail -n 12 "$log")"
    if grep '^Inst ' "$log" | grep -qv '^Inst quorate '; then
        apt_install --download-only || refuse dependencies "$(tail -n 12 "$log")"
    fi
    mkdir -p "$files"
    dpkg-deb --extract "$upload" "$files" 2>"$log" || refuse damaged "$(tail -n 3 "$log")"
    read_version "$files/usr/bin/quorate"
}

install_deb() {
    name=$(dpkg-deb --field "$upload" Package 2>/dev/null) || refuse damaged "dpkg cannot read it"
    [ "$name" = quorate ] || refuse damaged "it is the package $name"
    built_for=$(dpkg-deb --field "$upload" Architecture)
    native=$(dpkg --print-architecture)
    [ "$built_for" = "$native" ] || refuse architecture "it is for $built_for, and the machine is $native"
    install_with_recommendations && return
    # A new machine has no package lists, and a power cut may have interrupted an earlier installation.
    DEBIAN_FRONTEND=noninteractive dpkg --force-confold --configure --pending >"$log" 2>&1 || true
    apt_get update || true
    install_with_recommendations || install_one_by_one
}

check_tarball() {
    mkdir -p "$files"
    tar -xzf "$upload" --strip-components=1 --no-same-owner -C "$files" 2>"$log" || refuse damaged "$(tail -n 3 "$log")"
    [ -f "$files/bin/quorate" ] || refuse damaged "it does not contain bin/quorate"
    read_version "$files/bin/quorate"
}

install_tarball() {
    check_tarball
    mkdir -p /usr/local/bin
    # The executable comes last, because its presence marks a complete installation.
    [ ! -d "$files/share" ] || tar -cf - -C "$files" share | tar -xf - --no-overwrite-dir -C /usr/local
    # Only this file: flushing every file system would stall a running manager's log. Without -d, the sync of uutils does that.
    sync -d "$files/bin/quorate"
    mv -f "$files/bin/quorate" /usr/local/bin/quorate
    sync -d /usr/local/bin
}

umask 022
rm -rf "$files"
# The uploads of interrupted set-ups. On a node, they may be those of an upgrade that is in progress.
[ "$action" != install ] ||
    find "$(dirname "$work")" -maxdepth 1 -name 'quorate-upload.*' ! -path "$work" -exec rm -rf {} +
[ "$(wc -c <"$upload")" -eq "$size" ] || refuse failed "the copy is incomplete"
case $action-$kind in
    check-deb) check_deb ;;
    check-tarball) check_tarball ;;
    *-deb) install_deb ;;
    *) install_tarball ;;
esac
[ "$action" != check ] || echo "$version"
