#!/bin/sh
# The entry point of RabbitMQ: gives the data to the broker's user, and runs the command as that user.
set -eu

if [ "$(id -u)" = 0 ]; then
    chown -R rabbitmq:rabbitmq /var/lib/rabbitmq
    exec /usr/bin/setpriv --reuid rabbitmq --regid rabbitmq --clear-groups "$@"
fi
exec "$@"
