#!/bin/sh
set -e
/private.sh >/www/index.html
exec httpd -f -p 8080 -h /www
