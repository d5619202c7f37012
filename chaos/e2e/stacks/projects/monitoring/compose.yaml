# Quorate waits less long than by default before it calls a new task healthy.
x-quorate:
  update: {minHealthy: 1s}
  migrate: {minHealthy: 1s}

x-common: &common
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 2s

services:
  app:
    <<: *common
    image: quorate-stacks/nginx:1
    scale: ${REPLICAS:-3}
    environment:
      REVISION: ${REVISION:-1}
    volumes: [./app.conf:/etc/nginx/conf.d/default.conf:ro]

  haproxy:
    <<: *common
    image: quorate-stacks/haproxy:1
    ports: ["${LISTEN:-}18081:8080"]
    volumes: [./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro]

  prometheus:
    <<: *common
    image: quorate-stacks/prometheus:1
    environment:
      REVISION: ${REVISION:-1}
    ports: ["${LISTEN:-}19090:9090"]
    volumes: [samples:/prometheus, ./prometheus:/etc/prometheus:ro]
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1:9090/-/ready"], interval: 1s, retries: 120}

volumes:
  samples:
