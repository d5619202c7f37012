#!/usr/bin/env bash
# Builds the stacks' images from Debian's packages: images.sh NAME…
# Each is named quorate-stacks/NAME:1, and has the users, volumes and entry point of the public image, as far as the
# stacks rely on them. Needs root and a running engine. An image that was built from the current files is kept.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

FILES=$ROOT/chaos/e2e/stacks/images
CACHE=$TARGET/stacks
UNPACKED=$CACHE/root
PACKAGES=(
    busybox-static etcd-client etcd-server haproxy libc-bin mariadb-server nginx php-cli php-fpm php-mysql prometheus
    rabbitmq-server redis-tools util-linux wordpress wordpress-theme-twentytwentythree
)

# Unpacks the packages without installing them. The empty status file makes apt fetch every dependency.
unpack_packages() {
    local package
    [[ $(cat "$UNPACKED/packages" 2>/dev/null) != "${PACKAGES[*]}" ]] || return 0
    say "fetching ${PACKAGES[*]} (Debian packages) …"
    rm -rf "$CACHE"
    mkdir -p "$CACHE/debs/partial" "$UNPACKED"
    locked apt apt-get update >/dev/null || fail "the package lists could not be fetched"
    locked apt apt-get install --yes --no-install-recommends --download-only -o Dir::State::status=/dev/null \
        -o Dir::Cache::archives="$CACHE/debs" -o Dir::Cache::pkgcache= "${PACKAGES[@]}" >/dev/null ||
        fail "the packages could not be fetched"
    for package in "$CACHE"/debs/*.deb; do
        dpkg-deb --extract "$package" "$UNPACKED"
    done
    # Written last, so that an interrupted run is redone.
    echo "${PACKAGES[*]}" >"$UNPACKED/packages"
}

# libraries_of PATH…: the libraries that the programs and modules at these paths load, relative to $UNPACKED.
libraries_of() {
    local file loader
    # Started by its real name, the loader lists itself by that name.
    loader=$(readlink usr/bin/ld.so)
    find "$@" -type f \( -name '*.so' -o -path '*bin/*' \) | while read -r file; do
        # The loader refuses scripts.
        chroot . "$loader" --list "/$file" 2>/dev/null || true
    done | sed -nE 's,^\s+(.* => )?/(\S+) \(.*,\2,p' | sort -u
}

# copy PATTERN…: copies unpacked files and directories into the image, with the libraries that they load.
copy() (
    local paths libraries
    cd "$UNPACKED"
    mapfile -t paths < <(for pattern; do compgen -G "$pattern"; done)
    cp --archive --parents "${paths[@]}" "$rootfs"
    mapfile -t libraries < <(libraries_of "${paths[@]}")
    # The links to libraries may be absolute, so they are followed inside the unpacked tree.
    ((${#libraries[@]} == 0)) || chroot . /bin/busybox tar -ch "${libraries[@]}" | tar -C "$rootfs" -x
)

# add_user NAME ID DIRECTORY…: the user owns the directories, and the first is its home.
add_user() {
    local directories=("${@:3}")
    echo "$1:x:$2:$2::$3:/bin/sh" >>"$rootfs/etc/passwd"
    echo "$1:x:$2:" >>"$rootfs/etc/group"
    install -d -o "$2" -g "$2" "${directories[@]/#/$rootfs}"
}

# add_entrypoint FILE
add_entrypoint() {
    copy usr/bin/setpriv
    install -D "$FILES/$1" "$rootfs/usr/local/bin/docker-entrypoint.sh"
    settings+=('ENTRYPOINT ["docker-entrypoint.sh"]')
}

add_base() {
    local applet
    mkdir -p "$rootfs"/{bin,etc,run,usr/bin}
    mkdir -m 1777 "$rootfs/tmp"
    cp "$UNPACKED/bin/busybox" "$rootfs/bin"
    for applet in $("$rootfs/bin/busybox" --list); do
        [[ $applet == busybox ]] || ln -s busybox "$rootfs/bin/$applet"
    done
    ln -s /bin/env "$rootfs/usr/bin/env"
    echo 'root:x:0:0::/:/bin/sh' >"$rootfs/etc/passwd"
    echo 'root:x:0:' >"$rootfs/etc/group"
    echo 'hosts: files dns' >"$rootfs/etc/nsswitch.conf"
    settings=('ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/usr/lib/rabbitmq/bin:/usr/lib/erlang/bin:/bin')
}

add_etcd() {
    copy usr/bin/etcd{,ctl}
    settings+=('EXPOSE 2379 2380' 'CMD ["etcd"]')
}

add_haproxy() {
    copy usr/sbin/haproxy
    add_user haproxy 99 /var/lib/haproxy
    settings+=('USER haproxy' 'CMD ["haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]')
}

add_mariadb() {
    copy usr/sbin/mariadbd usr/bin/{mariadb,mariadb-admin,mariadb-install-db,my_print_defaults,resolveip} usr/share/mysql
    add_user mysql 999 /var/lib/mysql /run/mysqld
    mkdir -p "$rootfs"/{docker-entrypoint-initdb.d,etc/mysql/conf.d}
    install -m 644 "$FILES/my.cnf" "$rootfs/etc/mysql"
    add_entrypoint mariadb.sh
    settings+=('VOLUME /var/lib/mysql' 'EXPOSE 3306' 'CMD ["mariadbd"]')
}

add_nginx() {
    copy usr/sbin/nginx etc/nginx/{fastcgi_params,mime.types}
    add_user nginx 101 /var/lib/nginx /var/log/nginx
    mkdir "$rootfs/etc/nginx/conf.d"
    install -m 644 "$FILES/nginx.conf" "$rootfs/etc/nginx"
    settings+=('EXPOSE 80' 'CMD ["nginx", "-g", "daemon off;"]')
}

add_prometheus() {
    copy usr/bin/prometheus
    add_user nobody 65534 /prometheus
    settings+=(
        'USER nobody' 'VOLUME /prometheus' 'WORKDIR /prometheus' 'EXPOSE 9090' 'ENTRYPOINT ["prometheus"]'
        'CMD ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]'
    )
}

add_rabbitmq() {
    copy usr/lib/{erlang,rabbitmq}
    add_user rabbitmq 999 /var/lib/rabbitmq /var/log/rabbitmq /etc/rabbitmq
    add_entrypoint rabbitmq.sh
    settings+=(
        'ENV HOME=/var/lib/rabbitmq LANG=C.UTF-8 RABBITMQ_LOGS=-' 'VOLUME /var/lib/rabbitmq' 'EXPOSE 4369 5672 25672'
        'CMD ["rabbitmq-server"]'
    )
}

add_redis() {
    # The tools include the server under another name.
    copy usr/bin/redis-{check-rdb,cli}
    mv "$rootfs"/usr/bin/redis-{check-rdb,server}
    add_user redis 999 /data
    add_entrypoint redis.sh
    settings+=('VOLUME /data' 'WORKDIR /data' 'EXPOSE 6379' 'CMD ["redis-server"]')
}

add_wordpress() {
    local extensions=(mysqlnd mysqli ctype posix tokenizer)
    local site=$rootfs/usr/src/wordpress
    local extension
    copy 'usr/sbin/php-fpm[0-9]*' 'usr/bin/php[0-9]*' usr/share/zoneinfo/{Etc,UTC}
    mv "$rootfs"/usr/sbin/php-fpm* "$rootfs/usr/sbin/php-fpm"
    mv "$rootfs"/usr/bin/php* "$rootfs/usr/bin/php"
    install -D -m 644 "$FILES/php-fpm.conf" "$rootfs/etc/php/php-fpm.conf"
    for extension in "${extensions[@]}"; do
        copy "usr/lib/php/*/$extension.so"
        echo "extension=$extension" >>"$rootfs/etc/php/php.ini"
    done
    add_user www-data 33 /var/www /var/www/html
    mkdir -p "$rootfs/usr/src"
    cp --archive "$UNPACKED/usr/share/wordpress" "$site"
    # The links lead to other packages, and only a browser needs the editor's scripts and the fonts.
    find "$site" -type l -delete
    rm -rf "$site"/wp-includes/js/{dist,tinymce} "$site"/wp-content/themes/*/assets/fonts
    install -m 644 "$FILES/wp-config.php" "$site"
    add_entrypoint wordpress.sh
    settings+=(
        'ENV PHPRC=/etc/php' 'VOLUME /var/www/html' 'WORKDIR /var/www/html' 'EXPOSE 9000'
        'CMD ["php-fpm", "--fpm-config", "/etc/php/php-fpm.conf"]'
    )
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
sources=$(cat "${BASH_SOURCE[0]}" "$FILES"/* | cksum)
for name; do
    declare -F "add_$name" >/dev/null || fail "unknown image '$name'"
    image=quorate-stacks/$name:1
    [[ $(docker image inspect --format '{{.Comment}}' "$image" 2>/dev/null) != "$sources" ]] || continue
    unpack_packages
    rootfs=$work/$name
    add_base
    "add_$name"
    tar -C "$rootfs" --numeric-owner -c . | docker import --message "$sources" "${settings[@]/#/--change=}" - "$image" >/dev/null
    say "built the image $image"
done
