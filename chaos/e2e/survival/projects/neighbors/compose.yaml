x-quorate: {survive: node-loss}

x-server: &server
  image: quorate-test/busybox:1
  pull_policy: never
  restart: unless-stopped
  init: true
  command: [sh, -c, "mkdir -p /www && printf page >/www/index.html && exec httpd -f -p 8080 -h /www"]

services:
  web:
    <<: *server
    ports: ["8007:8080"]

  replicated:
    <<: *server
    deploy: {replicas: 3}
    ports: ["8008:8080"]

  # As process 1 it ignores SIGTERM, so it holds up the shutdown of every machine.
  slow:
    image: quorate-test/busybox:1
    pull_policy: never
    restart: unless-stopped
    command: [sleep, "86400"]
    stop_grace_period: 20s
    deploy: {mode: global}
