#!/bin/sh
# The entry point of WordPress: copies the site into an empty working directory.
set -eu

if [ "$1" = php-fpm ] && [ ! -e index.php ]; then
    echo "copying WordPress to $PWD"
    cp -a /usr/src/wordpress/. .
    chown -R www-data:www-data .
fi
exec "$@"
