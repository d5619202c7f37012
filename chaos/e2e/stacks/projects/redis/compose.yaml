# Quorate waits less long than by default before it calls a new task healthy.
x-quorate:
  update: {minHealthy: 1s}
  migrate: {minHealthy: 1s}

x-common: &common
  image: quorate-stacks/redis:1
  pull_policy: never
  restart: unless-stopped
  environment:
    REVISION: ${REVISION:-1}
  stop_grace_period: 2s

x-server: &server
  <<: *common
  healthcheck: {test: [CMD, redis-cli, PING], interval: 1s, timeout: 2s, retries: 120}

x-sentinel: &sentinel
  <<: *common
  command: redis-server /etc/redis/sentinel.conf --sentinel
  depends_on:
    primary: {condition: service_healthy}
    replica: {condition: service_healthy}

services:
  primary:
    <<: *server
    command: redis-server /etc/redis/redis.conf --replica-priority 1
    volumes: [data:/data, ./redis.conf:/etc/redis/redis.conf:ro]

  # Each replica's data is in the VOLUME of the image.
  replica:
    <<: *server
    command: redis-server /etc/redis/redis.conf --replicaof primary 6379
    scale: ${REPLICAS:-2}
    depends_on:
      primary: {condition: service_healthy}
    volumes: [./redis.conf:/etc/redis/redis.conf:ro]

  sentinel1:
    <<: *sentinel
    volumes: [./sentinel1/sentinel.conf:/etc/redis/sentinel.conf]

  sentinel2:
    <<: *sentinel
    volumes: [./sentinel2/sentinel.conf:/etc/redis/sentinel.conf]

  sentinel3:
    <<: *sentinel
    volumes: [./sentinel3/sentinel.conf:/etc/redis/sentinel.conf]

volumes:
  data:
