#!/usr/bin/env bash
# Builds a Debian package, a tarball and their checksums: config/package/build.sh [DIRECTORY]
# QUORATE names a prebuilt executable. REVISION and MAINTAINER set those fields of the package.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../chaos/scripts/lib.sh"
umask 022

have dpkg-shlibdeps || apt_install dpkg-dev || fail "packaging needs dpkg-dev: run this on Debian or Ubuntu"
need_programs
quorate=${QUORATE:-$TARGET/release/quorate}
out=$(realpath -m "${1:-$TARGET/dist}")
version=$("$quorate" --version | cut -d' ' -f2)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$ROOT" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
usr=$work/debian/quorate/usr
mkdir -p "$out"

# The files of both packages, laid out for /usr or /usr/local.
install -D "$quorate" "$usr/bin/quorate"
"$quorate" man "$usr/share/man/man1"
for page in "$usr"/share/man/man1/*.[2-9]; do
    [[ -e $page ]] || continue
    mkdir -p "$usr/share/man/man${page##*.}"
    mv "$page" "$usr/share/man/man${page##*.}"
done
gzip -9nr "$usr/share/man"
mkdir -p "$usr"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d,doc/quorate}
"$quorate" completion bash >"$usr/share/bash-completion/completions/quorate"
"$quorate" completion zsh >"$usr/share/zsh/site-functions/_quorate"
"$quorate" completion fish >"$usr/share/fish/vendor_completions.d/quorate.fish"

# The manual, and what it links to. chaos/scripts/layout.py reads these commands to check those links.
cp -r "$ROOT"/{README.md,CONTRIBUTING.md,SECURITY.md,LICENSE-APACHE,LICENSE-MIT,docs,config,proto} "$usr/share/doc/quorate"
rm "$usr/share/doc/quorate/proto/baseline.binpb"
rm "$usr/share/doc/quorate/config/package/"*.sh
# The contributors' pages link to sources, which are not installed. Keep only the text of those links.
find "$usr/share/doc/quorate" -name '*.md' -exec perl -MFile::Basename -0777 -pi -e '
    s{\[([^][]+)\]\((?!\w+:)([^)#]+)[^)]*\)}{
        my ($link, $text, $target) = ($&, $1, $2);
        -e (dirname($ARGV) . "/$target") ? $link : $text
    }ge' {} +

name=quorate-$version-linux-$(uname -m)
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
touch "$work/debian/control"
libraries=$(cd "$work" && dpkg-shlibdeps -O "$usr/bin/quorate")
architecture=$(dpkg --print-architecture)
# In Debian's ordering, a tilde marks a pre-release.
release=${version/-/\~}-${REVISION:-1}
cat >"$root/DEBIAN/control" <<EOF
Package: quorate
Version: $release
Architecture: $architecture
Maintainer: ${MAINTAINER:-The Quorate contributors}
Installed-Size: $(du -sk --apparent-size "$root" | cut -f1)
Depends: ${libraries#shlibs:Depends=}, conntrack, e2fsprogs, iproute2, iptables, nftables (>= 0.9.8), passwd
Recommends: ca-certificates, docker.io | docker-ce | moby-engine, keepalived, restic
Suggests: wireguard-tools
Section: admin
Priority: optional
Description: highly available container orchestrator
 Quorate runs Compose applications and jobs on a cluster of machines. One
 executable contains the manager, the agent, the web UI and the client.
EOF
deb=quorate_${release}_$architecture.deb
dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$out/$deb" >/dev/null

(cd "$out" && sha256sum "$deb" "$name.tar.gz" >SHA256SUMS)
printf '%s\n' "$out"/{"$deb","$name.tar.gz",SHA256SUMS}
