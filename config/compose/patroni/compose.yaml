# PostgreSQL that loses no committed write when a machine dies. It needs three machines.
# See "Let the database replicate itself" in docs/guides/surviving.md.
#
#   POSTGRES_PASSWORD=… REPLICATION_PASSWORD=… quorate compose up
#   psql -h ANY-NODE -U postgres
name: patroni
x-quorate: {survive: node-loss}

x-common: &common
  build: image
  init: true
  restart: unless-stopped

x-check: &check
  interval: 5s
  timeout: 5s
  start_period: 5m

services:
  # The address of the primary: postgres:5432 for other services, and port 5432 of every node.
  postgres:
    <<: *common
    command: haproxy -f /etc/haproxy.cfg
    deploy: {replicas: 2}
    ports: ["5432:5432"]
    networks: [default, members]
    depends_on: [db]
    # The retries outlast a failover.
    healthcheck: {<<: *check, test: "wget -qO- 127.0.0.1:8080/ready", retries: 12}

  db:
    <<: *common
    command: sh /usr/local/bin/start-patroni.sh
    hostname: db-{{.Task.Slot}}
    deploy: {replicas: 3}
    volumes: [db:/data]
    networks: [members]
    secrets: [postgres_password, replication_password]
    depends_on: [etcd]
    # Passes on the primary, and on a replica that has caught up and may succeed it.
    healthcheck: {<<: *check, test: "wget -qO- 127.0.0.1:8008/read-only-quorum"}
    shm_size: 256m
    stop_grace_period: 1m
    # The ttl of patroni.yml, an election in etcd, and the promotion.
    x-quorate: {failoverTime: 40s}

  etcd:
    <<: *common
    command: python3 /usr/local/bin/start_etcd.py etcd-1 etcd-2 etcd-3
    hostname: etcd-{{.Task.Slot}}
    deploy: {replicas: 3}
    volumes: [etcd:/data]
    networks: [members]
    healthcheck: {<<: *check, test: "wget -qO- 127.0.0.1:2379/health"}

networks:
  # etcd and the API of Patroni have no password, so keep applications out of this network.
  members: {internal: true}

volumes:
  db:
    x-quorate: {perSlot: true, replication: synchronous}
  etcd:
    x-quorate: {perSlot: true, replication: synchronous}

secrets:
  postgres_password: {environment: POSTGRES_PASSWORD}
  replication_password: {environment: REPLICATION_PASSWORD}
