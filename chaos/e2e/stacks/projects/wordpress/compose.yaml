# Quorate waits less long than by default before it calls a new task healthy.
x-quorate:
  update: {minHealthy: 1s}
  migrate: {minHealthy: 1s}

x-common: &common
  pull_policy: never
  restart: unless-stopped

services:
  # Its data is in the VOLUME of the image, which this file does not mention.
  db:
    <<: *common
    image: quorate-stacks/mariadb:1
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/password
      REVISION: ${REVISION:-1}
    secrets: [password]
    volumes: [./initdb:/docker-entrypoint-initdb.d]
    networks: [back]
    healthcheck: {test: [CMD, mariadb-admin, --host=db, ping], interval: 1s, retries: 120}

  wordpress:
    <<: *common
    image: quorate-stacks/wordpress:1
    scale: ${REPLICAS:-1}
    depends_on:
      db: {condition: service_healthy}
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/password
      REVISION: ${REVISION:-1}
    secrets: [password]
    volumes: [site:/var/www/html]
    networks: [front, back]
    stop_signal: SIGQUIT
    stop_grace_period: 2s
    healthcheck: {test: nc 127.0.0.1 9000 </dev/null, interval: 1s, retries: 120}

  web:
    <<: *common
    image: quorate-stacks/nginx:1
    depends_on:
      wordpress: {condition: service_healthy}
    ports: ["${LISTEN:-}18080:80"]
    volumes: [./nginx:/etc/nginx/conf.d:ro]
    networks: [front]
    stop_grace_period: 2s

networks:
  front:
  back: {internal: true}

secrets:
  password: {file: ./password.txt}

volumes:
  site:
