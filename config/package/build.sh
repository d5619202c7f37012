#!/usr/bin/env bash
# Builds a Debian package, a tarball and their checksums: config/package/build.sh [DIRECTORY]
# ARCH lists the architectures; the default is this machine's. QUORATE names a prebuilt executable, of either architecture.
# REVISION and MAINTAINER set those fields of the package.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../chaos/scripts/lib.sh"
# shellcheck source=chaos/scripts/architectures.sh
source "$ROOT/chaos/scripts/architectures.sh"
# shellcheck source=config/package/relations.sh
source "$ROOT/config/package/relations.sh"
umask 022

LARGEST_ARM64_PAGE=65536

run_quorate() { "${EMULATOR[@]}" "$quorate" "$@"; }

# An executable that assumes smaller pages than the kernel's crashes as it starts.
check_page_size() {
    local size
    local rebuild="rebuild it in a checkout, with the default linker and jemalloc settings"
    for size in $(readelf --program-headers --wide "$quorate" | awk '$1 == "LOAD" { print $NF }'); do
        ((size >= LARGEST_ARM64_PAGE)) || fail "$quorate is linked for pages of only $((size)) bytes: $rebuild"
    done
    size=$(_RJEM_MALLOC_CONF=stats_print:true run_quorate --version 2>&1 | sed -n 's/^Page size: //p')
    ((size >= LARGEST_ARM64_PAGE)) || fail "$quorate has no jemalloc for pages of $LARGEST_ARM64_PAGE bytes: $rebuild"
}

# Prints the packages of the shared libraries. For another architecture, dpkg-shlibdeps would demand this machine's version of
# glibc instead of the oldest that will do.
library_packages() {
    local library glibc
    for library in $(readelf --dynamic "$quorate" | awk -F '[][]' '/NEEDED/ { print $2 }'); do
        case $library in
            ld-linux-* | libc.so.* | libdl.so.* | libm.so.* | libpthread.so.* | librt.so.* | libutil.so.* | libgcc_s.so.1) ;;
            *) fail "$quorate needs $library: add its package to config/package/build.sh" ;;
        esac
    done
    glibc=$(readelf --version-info --wide "$quorate" | grep -oP 'GLIBC_\K[0-9.]+' | sort --version-sort | tail -n 1) ||
        fail "$quorate is not linked with glibc: build it for $TRIPLE"
    echo "libc6 (>= $glibc), libgcc-s1"
}

{ have dpkg-deb && [[ $OSTYPE == linux* ]]; } || fail "packaging needs Debian or Ubuntu: on other systems, run make dist-docker"
need_commands readelf:binutils
prebuilt=${QUORATE:+$(architecture_of "$QUORATE")}
read -ra architectures <<<"${ARCH:-}"
((${#architectures[@]} > 0)) || architectures=("${prebuilt:-$(uname -m)}")
# Every name is checked before the first long build.
for architecture in "${architectures[@]}"; do
    select_architecture "$architecture"
    [[ ${prebuilt:-$DEBIAN_ARCH} == "$DEBIAN_ARCH" ]] || fail "$QUORATE is for $prebuilt, not $DEBIAN_ARCH: unset QUORATE or ARCH"
done
if ((${#architectures[@]} > 1)); then
    for architecture in "${architectures[@]}"; do ARCH=$architecture "$0" "$@"; done | sort --unique
    exit
fi

need_emulator
if [[ -n $prebuilt ]] || is_native; then
    need_programs
    quorate=$QUORATE
else
    cross_build release
    quorate=$TARGET/$TRIPLE/release/quorate
fi
[[ $DEBIAN_ARCH != arm64 ]] || check_page_size
libraries=$(library_packages)
out=$(realpath -m "${1:-$TARGET/dist}")
version=$(run_quorate --version | cut -d' ' -f2)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$ROOT" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
usr=$work/debian/quorate/usr
mkdir -p "$out"

# The files of both packages, laid out for /usr or /usr/local.
install -D "$quorate" "$usr/bin/quorate"
run_quorate man "$usr/share/man/man1"
for page in "$usr"/share/man/man1/*.[2-9]; do
    [[ -e $page ]] || continue
    mkdir -p "$usr/share/man/man${page##*.}"
    mv "$page" "$usr/share/man/man${page##*.}"
done
gzip -9nr "$usr/share/man"
mkdir -p "$usr"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d,doc/quorate}
run_quorate completion bash >"$usr/share/bash-completion/completions/quorate"
run_quorate completion zsh >"$usr/share/zsh/site-functions/_quorate"
run_quorate completion fish >"$usr/share/fish/vendor_completions.d/quorate.fish"

# The manual, and what it links to. chaos/scripts/layout.py reads these commands to check those links.
cp -r "$ROOT"/{README.md,CHANGELOG.md,CONTRIBUTING.md,SECURITY.md,LICENSE-APACHE,LICENSE-MIT,docs,config,proto} "$usr/share/doc/quorate"
rm "$usr/share/doc/quorate/proto/baseline.binpb"
rm "$usr/share/doc/quorate/config/package/"*.sh
# The contributors' pages link to sources, which are not installed. Keep only the text of those links.
find "$usr/share/doc/quorate" -name '*.md' -exec perl -MFile::Basename -0777 -pi -e '
    s{\[([^][]+)\]\((?!\w+:)([^)#]+)[^)]*\)}{
        my ($link, $text, $target) = ($&, $1, $2);
        -e (dirname($ARGV) . "/$target") ? $link : $text
    }ge' {} +

name=quorate-$version-linux-$MACHINE
tar --create --gzip --file "$out/$name.tar.gz" --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime="@$SOURCE_DATE_EPOCH" --transform "s,^,$name/," --directory "$usr" bin share

root=$work/debian/quorate
mv "$usr"/share/zsh/{site-functions,vendor-completions}
install -D -m 644 -t "$root/lib/systemd/system" "$ROOT"/config/systemd/*.service
install -D -m 644 -t "$root/lib/systemd/system/system.slice.d" "$ROOT"/config/systemd/system.slice.d/*
install -D -m 644 "$ROOT/config/package/needrestart.conf" "$root/etc/needrestart/conf.d/quorate.conf"
cat "$ROOT"/LICENSE-{MIT,APACHE} >"$usr/share/doc/quorate/copyright"
for script in postinst prerm postrm; do
    install -D "$ROOT/config/package/$script.sh" "$root/DEBIAN/$script"
done
echo /etc/needrestart/conf.d/quorate.conf >"$root/DEBIAN/conffiles"
(cd "$root" && find lib usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
# In Debian's ordering, a tilde marks a pre-release.
release=${version/-/\~}-${REVISION:-1}
cat >"$root/DEBIAN/control" <<EOF
Package: quorate
Version: $release
Architecture: $DEBIAN_ARCH
Maintainer: ${MAINTAINER:-The Quorate contributors}
Installed-Size: $(du -sk --apparent-size "$root" | cut -f1)
Depends: $libraries, $DEPENDS
Recommends: $RECOMMENDS
Suggests: $SUGGESTS
Section: admin
Priority: optional
Description: highly available container orchestrator
 Quorate runs Compose applications and jobs on a cluster of machines. One
 executable contains the manager, the agent, the web UI and the client.
EOF
deb=quorate_${release}_$DEBIAN_ARCH.deb
dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$out/$deb" >/dev/null

# The list also covers what an earlier run has built for the other architecture.
(cd "$out" && sha256sum "quorate_${release}_"*.deb "quorate-$version-linux-"*.tar.gz >SHA256SUMS)
printf '%s\n' "$out"/{"$deb","$name.tar.gz",SHA256SUMS}
