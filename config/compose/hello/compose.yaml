# A page that asks a second service, by name, which replica answers. `make demo` deploys it.
# The image is built by chaos/images.sh.
name: hello

x-server: &server
  image: quorate-test/busybox:1
  pull_policy: never
  restart: always
  stop_grace_period: 1s
  deploy: {replicas: 2}

services:
  front:
    <<: *server
    command: sh -c 'mkdir -p /site/cgi-bin && cp /page /site/cgi-bin/index.cgi && chmod -R +x /site && exec httpd -f -p 8080 -h /site'
    ports: ["${HELLO_PORT:-8000}:8080"]
    configs: [page]
    depends_on: [api]

  api:
    <<: *server
    command: sh -c 'hostname > /www/index.html && exec httpd -f -p 8080 -h /www'

configs:
  page:
    content: |
      #!/bin/sh
      api=$$(wget -qO- http://api:8080/) || exit
      printf 'Content-Type: text/plain\r\n\r\nHello from front %s and api %s\n' "$$(hostname)" "$$api"
