x-base: &base
  image: app:1
  environment: &env {A: base, B: base, C: base}
x-other: &other {image: other, user: nobody}
services:
  web:
    <<: [*base, *other]
    command: serve --port 80
    ports: ["80:80", "53:53/udp"]
    volumes: ["data:/data", "/srv:/srv:ro"]
    dns: 192.0.2.1
    cap_add: [KILL]
    extra_hosts: ["a:192.0.2.1"]
    labels: [a=1, b]
    logging: {driver: local, options: {max-file: "2"}}
    healthcheck: {test: [CMD, a], retries: 5}
    ulimits: {nofile: {soft: 1, hard: 2}}
    depends_on: {db: {condition: service_healthy}}
    networks: [back]
  db:
    <<: *base
    environment: {<<: *env, A: own}
    command: a
    ports: ["5432:5432"]
    expose: [1]
    networks: [back]
  gone: *base
volumes: {data: , unused: }
networks: {back: }
