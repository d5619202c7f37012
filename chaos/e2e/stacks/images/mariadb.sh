#!/bin/sh
# The entry point of MariaDB: fills an empty data directory from the MARIADB_* variables and the initial scripts.
set -eu

case $1 in -*) set -- mariadbd "$@" ;; esac
[ "$1" = mariadbd ] || exec "$@"

if [ "$(id -u)" = 0 ]; then
    [ -z "${MARIADB_PASSWORD_FILE-}" ] || MARIADB_PASSWORD=$(cat "$MARIADB_PASSWORD_FILE")
    export MARIADB_PASSWORD
    chown -R mysql:mysql /var/lib/mysql
    exec /usr/bin/setpriv --reuid mysql --regid mysql --clear-groups "$0" "$@"
fi

if [ ! -d /var/lib/mysql/mysql ]; then
    echo "creating the database $MARIADB_DATABASE"
    mariadb-install-db --auth-root-authentication-method=normal --skip-test-db >/dev/null
    "$@" --skip-networking &
    until mariadb-admin --user=root ping >/dev/null 2>&1; do sleep 0.2; done
    mariadb --user=root <<SQL
CREATE DATABASE $MARIADB_DATABASE;
GRANT ALL ON $MARIADB_DATABASE.* TO '$MARIADB_USER'@'%' IDENTIFIED BY '$MARIADB_PASSWORD';
SQL
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || mariadb --user=root "$MARIADB_DATABASE" <"$script"
    done
    mariadb-admin --user=root shutdown
    wait
fi
exec "$@"
