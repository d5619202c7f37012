# An application with PostgreSQL and its uploads in directories of the project, and an inbox at an absolute path.
x-common: &common
  image: quorate-test/postgres:1
  pull_policy: never
  restart: always
  init: true

services:
  db:
    <<: *common
    volumes: [./pgdata:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready, --host=db], interval: 1s, retries: 120}

  app:
    <<: *common
    command: [httpd, -f, -p, "80", -h, /www]
    depends_on:
      db: {condition: service_healthy}
    ports: ["8082:80"]
    volumes: [./cgi-bin:/www/cgi-bin:ro, ./uploads:/uploads, /srv/inbox:/inbox]
