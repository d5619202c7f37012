# The stack of the data drill, which sets the variables in .env.
name: ledger

x-quorate:
  backup:
    target: ${TARGET}
    passwordSecret: restic
    credentialsSecret: s3
    schedule: "@daily"

x-database: &database
  pull_policy: never
  restart: always
  x-quorate:
    onNodeLoss: {singleInstance: true}
    standby: {every: "${EVERY}", autoPromote: true, maxAge: 2h}
    update: {minHealthy: 1s}

services:
  postgres:
    <<: *database
    image: quorate-test/postgres:1
    ports: [{target: 5432, published: 5432, mode: host}]
    volumes: ["data:/var/lib/postgresql/data"]

  sqlite:
    <<: *database
    image: quorate-test/sqlite:1
    # The first connection stays open, so that the latest rows are only in the write-ahead log.
    command:
      - sh
      - -c
      - |
        trap exit TERM
        sqlite3 /data/ledger.db 'pragma journal_mode = wal'
        { echo 'select count(*) from sqlite_schema;'; sleep 365d; } | sqlite3 /data/ledger.db &
        nc -ll -p 7000 -e sqlite3 -bail -cmd '.timeout 10000' /data/ledger.db &
        wait
    ports: [{target: 7000, published: 7000, mode: host}]
    volumes: ["/srv/ledger:/data"]

volumes:
  data:

secrets:
  restic: {file: ./restic.password}
  s3: {file: ./s3.env}
