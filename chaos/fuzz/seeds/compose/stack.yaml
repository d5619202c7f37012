x-base: &base
  image: web:${SET:-1}
  restart: on-failure:3
services:
  web:
    <<: *base
    command: serve --port "80"
    ports: ["8080-8081:80-81/udp", {target: 80, published: 80, mode: host}]
    environment: [A=1, SET]
    depends_on: {db: {condition: service_healthy}}
    networks: {back: {aliases: [app]}}
    configs: [{source: site, target: /etc/site, mode: 0440}]
    deploy:
      replicas: 2
      resources: {limits: {cpus: "0.5", memory: 64M}}
      placement: {constraints: [node.role == worker]}
      update_config: {parallelism: 1, delay: 1m30s}
  db:
    image: db
    volumes: ["data:/data", "/srv:/srv:ro", {type: tmpfs, target: /tmp}]
    healthcheck: {test: [CMD, "true"], interval: 5s}
    secrets: [password]
    networks: [back]
networks: {back: {internal: true}}
volumes: {data: {}}
configs: {site: {content: text}}
secrets: {password: {environment: SET}}
