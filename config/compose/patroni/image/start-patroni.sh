#!/bin/sh
# shellcheck disable=SC2034 # set -a exports the variables.
set -eu

# pg_basebackup writes the label first and pg_control last. Patroni does not repeat a copy that was cut off in between.
if [ -e /data/postgres/backup_label ] && [ ! -s /data/postgres/global/pg_control ]; then
    rm -rf /data/postgres
fi

set -a
PATRONI_NAME=$(hostname)
PATRONI_POSTGRESQL_CONNECT_ADDRESS=$PATRONI_NAME:5432
PATRONI_RESTAPI_CONNECT_ADDRESS=$PATRONI_NAME:8008
PATRONI_SUPERUSER_PASSWORD=$(cat /run/secrets/postgres_password)
PATRONI_REPLICATION_PASSWORD=$(cat /run/secrets/replication_password)
exec patroni /etc/patroni.yml
