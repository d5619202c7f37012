# Runs on the recorded node. It mounts no project file, whose version would depend on who owns the checkout.
name: shop
x-common: &common
  image: quorate-test/busybox:1
  pull_policy: never
  stop_signal: SIGKILL
services:
  web:
    <<: *common
    command: httpd -f -p 80 -h /www
    environment: {GREETING: "${GREETING}", PRICE: "$$5"}
    ports: ["8080:80"]
    configs: [{source: page, target: /www/index.html}]
    networks: [front, back]
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s}
    restart: unless-stopped
    deploy: {replicas: 2, update_config: {order: start-first, failure_action: rollback}}
    x-quorate: {routes: [shop.example]}
  migrate:
    <<: *common
    command: cat /schema
    configs: [schema]
    networks: [back]
    depends_on: [db]
  db:
    <<: *common
    command: sleep 1000
    secrets: [db_password]
    volumes: [data:/data]
    networks: {back: {aliases: [database]}}
    restart: always
networks:
  front:
  back: {internal: true}
volumes:
  data:
configs:
  schema: {content: create table orders}
  page: {file: index.html}
secrets:
  db_password: {file: password.txt}
