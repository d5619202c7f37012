# Five services that run unchanged under Docker Compose, `quorate dev` and a cluster.
#
#   ../../../chaos/images.sh web redis postgres nginx     builds the base images
#   DB_PASSWORD=example quorate compose up
#   curl -d 'buy milk' localhost:8080/rows; curl localhost:8080/rows
name: notes

x-check: &check
  interval: 1s
  timeout: 5s
  retries: 5
  start_period: 1m

x-update: &update
  order: start-first
  monitor: 2s
  failure_action: rollback

services:
  proxy:
    image: quorate-test/nginx:1
    # nginx does not read resolv.conf when it resolves names at run time.
    command: >
      sh -c 'sed -n "s/^nameserver \(.*\)/resolver \1 valid=1s ipv6=off;/p" /etc/resolv.conf > /run/resolver.conf
      && exec nginx -c /etc/proxy.conf'
    ports: ["${NOTES_PORT:-8080}:80"]
    volumes: [./proxy.conf:/etc/proxy.conf:ro]
    networks: [front]
    depends_on:
      web: {condition: service_healthy}
    healthcheck: {<<: *check, test: "wget -qO- 127.0.0.1/motd"}
    restart: unless-stopped
    deploy: {update_config: *update}

  web:
    build: web
    environment:
      REDIS_HOST: cache
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    networks: [front, back]
    depends_on:
      cache: {condition: service_started}
      migrate: {condition: service_completed_successfully}
    healthcheck: {<<: *check, test: "wget -qO- 127.0.0.1:8080/health"}
    restart: unless-stopped
    deploy: {replicas: 3, update_config: *update}

  migrate:
    image: quorate-test/postgres:1
    command: sh -c 'PGPASSWORD=$$(cat /run/secrets/db_password) psql -h db -v ON_ERROR_STOP=1 -f /schema'
    configs: [schema]
    secrets: [db_password]
    networks: [back]
    depends_on:
      db: {condition: service_healthy}

  db:
    image: quorate-test/postgres:1
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/db_password}
    secrets: [db_password]
    volumes: [data:/var/lib/postgresql/data]
    networks: [back]
    healthcheck: {<<: *check, test: "pg_isready -h 127.0.0.1"}
    restart: unless-stopped

  cache:
    image: quorate-test/redis:1
    networks: [back]
    restart: unless-stopped

networks:
  front:
  back: {internal: true}

volumes:
  data:

configs:
  schema: {file: schema.sql}

secrets:
  db_password: {environment: DB_PASSWORD}
