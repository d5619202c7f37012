apiVersion: quorate/v1
name: db
image: quorate-test/postgres:1
imagePull: never
env:
  VERSION: v1
  POSTGRES_PASSWORD: {secret: db-password}
placement:
  constraints: [node.name == n1]
volumes:
  data: {source: db-data, size: 256MiB}
mounts:
  - {volume: data, target: /var/lib/postgresql/data}
health:
  readiness: {tcp: {port: 5432}, interval: 1s}
update: {minHealthy: 1s}
