name: ledger

x-quorate: {survive: node-loss}

# Appends each line to its volume, and responds with the ID of its run. It ignores SIGTERM.
x-writer: &writer
  image: quorate-test/busybox:1
  pull_policy: never
  restart: always
  stop_grace_period: 2m
  command:
    - sh
    - -c
    - |
      export RUN=$$(cat /proc/sys/kernel/random/uuid)
      echo $$RUN >/www/index.html
      [ $$PORT != 7000 ] || httpd -p 8080 -h /www
      nc -ll -p $$PORT -e /bin/sh -c 'while read -r line; do echo "$$line" >>/data/$$PORT; echo $$RUN; done' &
      wait

services:
  db:
    <<: *writer
    environment: {PORT: 7000}
    ports: ["7000:7000", "8080:8080"]
    volumes: ["data:/data"]
    x-quorate:
      routes: [{host: db.example.test, port: 8080}]

  # These two return at another address, so they promise nothing. They are fenced because they share the data.
  host-port:
    <<: *writer
    environment: {PORT: 7001}
    ports: [{target: 7001, published: 7001, mode: host}]
    volumes: ["data:/data"]
    x-quorate: {survive: none}

  on-host:
    <<: *writer
    environment: {PORT: 7002}
    network_mode: host
    volumes: ["data:/data"]
    x-quorate: {survive: none, oneMachine: false}

  # Reaches the database as a task of each node does.
  relay:
    image: quorate-test/busybox:1
    pull_policy: never
    command: [nc, -ll, -p, "7003", -e, /bin/nc, -w, "3", db, "7000"]
    stop_signal: SIGKILL
    deploy: {mode: global}
    ports: [{target: 7003, published: 7003, mode: host}]
    x-quorate: {survive: none}

volumes:
  data:
