#!/usr/bin/env bash
# Builds test images from Debian's packages: images.sh [--force] [busybox|web|redis|postgres|sqlite|nginx]…
# Each is named quorate-test/NAME:1 and includes busybox, the default. Needs a running engine. An image that was built
# from the current scripts is kept, unless --force is given.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/scripts/lib.sh"

add_busybox() {
    local applets applet
    mkdir -p "$rootfs"/{bin,etc,www}
    mkdir -m 1777 "$rootfs/tmp"
    # Use the installed busybox if it is static; otherwise unpack the package without installing it.
    if [[ -x /bin/busybox ]] && ! ldd /bin/busybox >/dev/null 2>&1; then
        cp /bin/busybox "$rootfs/bin/busybox"
    else
        if [[ ! -d $work/package ]]; then
            (cd "$work" && apt-get download busybox-static >/dev/null 2>&1) ||
                { as_root apt-get update >/dev/null 2>&1 && (cd "$work" && apt-get download busybox-static >/dev/null); } ||
                fail "the Debian package busybox-static could not be fetched"
            dpkg-deb -x "$work"/busybox-static_*.deb "$work/package"
        fi
        cp "$(find "$work/package" -path '*/bin/busybox' -type f)" "$rootfs/bin/busybox"
    fi
    applets=$("$rootfs/bin/busybox" --list)
    for applet in $applets; do
        [[ $applet == busybox ]] || ln -s busybox "$rootfs/bin/$applet"
    done
    printf 'root:x:0:0:root:/:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/sh\n' >"$rootfs/etc/passwd"
    printf 'root:x:0:\nnogroup:x:65534:\n' >"$rootfs/etc/group"
    printf 'quorate\n' >"$rootfs/www/index.html"
    settings=('ENV PATH=/bin' 'CMD ["/bin/sh"]')
}

# copy PATH…: copies installed files and directories into the image, with the libraries that they load.
copy() {
    cp --recursive --dereference --preserve=timestamps --parents "$@" "$rootfs"
    { find -L "$@" -type f \( -name '*.so' -o -path '*bin/*' \) -exec ldd {} + || true; } |
        sed -nE 's,^\s+(.* => )?(/\S+) \(.*,\2,p' | sort -u | xargs -r cp --dereference --parents -t "$rootfs"
}

add_web() {
    local packages=/usr/lib/python3/dist-packages library
    /usr/bin/python3 -c 'import psycopg2, redis' 2>/dev/null || apt_install python3 python3-psycopg2 python3-redis
    library=/usr/lib/$(basename "$(readlink -f /usr/bin/python3)")
    copy /usr/bin/python3 "$library"/{*.py,__pycache__,lib-dynload} "$packages"/{psycopg2,redis}
    for path in "$packages"/{async_timeout,deprecated,packaging,wrapt} \
        "$library"/{asyncio,collections,concurrent,email,encodings,html,http,importlib,json,logging,pathlib,re,urllib,zipfile}; do
        [[ ! -d $path ]] || copy "$path"
    done
    cp "$ROOT/chaos/images/web.py" "$rootfs/web.py"
    settings=('ENV PATH=/usr/bin:/bin' 'CMD ["python3", "/web.py"]')
}

add_redis() {
    # The tools include the server under another name, without its service.
    have redis-check-rdb || apt_install redis-tools
    copy /usr/bin/redis-{check-rdb,cli}
    mv "$rootfs"/usr/bin/redis-{check-rdb,server}
    mkdir "$rootfs/data"
    settings=('ENV PATH=/usr/bin:/bin' 'WORKDIR /data' 'CMD ["redis-server", "--protected-mode", "no"]')
}

add_postgres() {
    local home
    compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || { apt_install postgresql && disable_services postgresql; }
    home=$(compgen -G '/usr/lib/postgresql/*/bin/postgres' | sort -V | tail -n 1)
    home=${home%/bin/postgres}
    copy "$home"/bin/{postgres,initdb,psql,pg_isready} "$home"/lib/{plpgsql,dict_snowball}.so \
        "/usr/share/postgresql/${home##*/}" /usr/share/zoneinfo/UTC /usr/bin/setpriv
    install "$ROOT/chaos/images/postgres.sh" "$rootfs/usr/bin/start-postgres"
    install -d -m 1777 "$rootfs/var/run/postgresql"
    echo 'postgres:x:999:999::/tmp:/bin/sh' >>"$rootfs/etc/passwd"
    echo 'postgres:x:999:' >>"$rootfs/etc/group"
    settings=("ENV PATH=$home/bin:/usr/bin:/bin PGUSER=postgres PGDATA=/var/lib/postgresql/data/pgdata" 'CMD ["start-postgres"]')
}

add_sqlite() {
    [[ -x /usr/bin/sqlite3 ]] || apt_install sqlite3
    copy /usr/bin/sqlite3
    settings=('ENV PATH=/usr/bin:/bin' 'CMD ["sqlite3"]')
}

add_nginx() {
    need_balancers
    copy /usr/sbin/nginx
    mkdir -p "$rootfs"/{run,var/lib/nginx,var/log/nginx}
    echo 'daemon off; events {} http { access_log off; keepalive_requests 100000000;
        server { listen 8080; return 200 quorate; } }' >"$rootfs/etc/nginx.conf"
    settings=('ENV PATH=/usr/sbin:/bin' 'CMD ["nginx", "-c", "/etc/nginx.conf"]')
}

force=""
[[ ${1-} != --force ]] || { force=yes; shift; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
sources=$(cat "$ROOT"/chaos/images.sh "$ROOT"/chaos/images/*.* | cksum)
for name in "${@:-busybox}"; do
    declare -F "add_$name" >/dev/null || fail "unknown image '$name'; use busybox, web, redis, postgres, sqlite or nginx"
    image=quorate-test/$name:1
    if [[ -z $force ]] && built=$(docker image inspect --format '{{.Comment}}' "$image" 2>/dev/null); then
        [[ $name != busybox && $built != "$sources" ]] || continue
    fi
    rootfs=$work/$name
    add_busybox
    [[ $name == busybox ]] || "add_$name"
    tar -C "$rootfs" --owner=0 --group=0 --numeric-owner -c . |
        docker import --message "$sources" "${settings[@]/#/--change=}" - "$image" >/dev/null
    say "built the image $image"
done
