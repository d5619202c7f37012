# shellcheck shell=sh
# Checks and installs an uploaded package. Parameters: deb or tarball, its path, and its size in bytes.
# Prints a one-word cause on standard output if the package does not suit the machine.
kind=$1
upload=$2
size=$3
work=$(dirname "$upload")
log=$work/log
trap 'rm -rf "$work"' EXIT

refuse() {
    echo "$1"
    echo "$2" >&2
    exit 1
}

# The output goes to a file, so that a dropped connection cannot interrupt dpkg.
apt_get() {
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get -y -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold "$@" >"$log" 2>&1
}

install_deb() {
    name=$(dpkg-deb --field "$upload" Package 2>/dev/null) || refuse damaged "dpkg cannot read it"
    [ "$name" = quorate ] || refuse damaged "it is the package $name"
    built_for=$(dpkg-deb --field "$upload" Architecture)
    native=$(dpkg --print-architecture)
    [ "$built_for" = "$native" ] || refuse architecture "it is for $built_for, and the machine is $native"
    apt_get install "$upload" && return
    # A new machine has no package lists, and a power cut may have interrupted an earlier installation.
    DEBIAN_FRONTEND=noninteractive dpkg --force-confold --configure --pending >"$log" 2>&1 || true
    apt_get update || true
    apt_get install "$upload" || refuse failed "$(tail -n 12 "$log")"
}

install_tarball() {
    # Below /usr/local, because /var may be mounted noexec, and so that the executable can be renamed into place.
    files=/usr/local/.quorate-install
    trap 'rm -rf "$work" "$files"' EXIT
    rm -rf "$files"
    mkdir -p "$files" /usr/local/bin
    tar -xzf "$upload" --strip-components=1 --no-same-owner -C "$files" 2>"$log" || refuse damaged "$(tail -n 3 "$log")"
    [ -f "$files/bin/quorate" ] || refuse damaged "it does not contain bin/quorate"
    "$files/bin/quorate" --version >"$log" 2>&1 ||
        refuse architecture "its executable does not run on this $(uname -m) machine: $(head -n 1 "$log")"
    # The executable comes last, because its presence marks a complete installation.
    [ ! -d "$files/share" ] || tar -cf - -C "$files" share | tar -xf - --no-overwrite-dir -C /usr/local
    sync
    mv -f "$files/bin/quorate" /usr/local/bin/quorate
}

umask 022
[ "$(wc -c <"$upload")" -eq "$size" ] || refuse failed "the copy is incomplete"
if [ "$kind" = deb ]; then install_deb; else install_tarball; fi
