#!/bin/sh
# The command of the PostgreSQL test image: initialises an empty volume, then runs the server. Arguments go to the server.
set -eu
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA"
    chown postgres:postgres "$PGDATA"
    [ -z "${POSTGRES_PASSWORD_FILE-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
    export POSTGRES_PASSWORD
    exec /usr/bin/setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    method=${POSTGRES_PASSWORD:+md5}
    echo "${POSTGRES_PASSWORD:-unused}" >/tmp/password
    initdb --no-sync --no-locale --encoding UTF8 --auth-local trust --auth-host "${method:-trust}" --pwfile /tmp/password
    rm /tmp/password
    echo "host all all all ${method:-trust}" >>"$PGDATA/pg_hba.conf"
fi
postgres -c 'listen_addresses=*' -c shared_buffers=16MB -c jit=off "$@" &
# On SIGTERM the server would wait for its clients, and an imported image cannot name another stop signal.
trap 'kill -INT $!; wait $!; exit' TERM INT
wait $!
