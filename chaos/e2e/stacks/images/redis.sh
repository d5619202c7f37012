#!/bin/sh
# The entry point of Redis: gives the working directory to the server's user, and runs the server as that user.
set -eu

case $1 in -* | *.conf) set -- redis-server "$@" ;; esac
if [ "$1" = redis-server ] && [ "$(id -u)" = 0 ]; then
    find . ! -user redis -exec chown redis {} +
    exec /usr/bin/setpriv --reuid redis --regid redis --clear-groups "$@"
fi
exec "$@"
