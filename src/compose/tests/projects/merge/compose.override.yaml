services:
  web:
    command: [debug]
    environment: [B=override, C, D=a=b]
    ports: [{target: 80, published: "80"}, "81:80"]
    volumes: ["/mnt:/data"]
    dns: [192.0.2.2, 192.0.2.1]
    cap_add: [CHOWN]
    extra_hosts: {b: "::1"}
    labels: {a: 2}
    logging: {driver: json-file}
    healthcheck: {test: b}
    ulimits: {nofile: 3}
    depends_on: [db]
    networks: {back: {aliases: [site]}, default: }
  db:
    environment: {B: !reset null}
    command:
    ports: !override ["5433:5432"]
    expose: !reset []
    networks: !reset []
  gone: !reset
---
services:
  db: {user: second-document}
