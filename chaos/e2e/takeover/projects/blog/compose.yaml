# WordPress. MariaDB has a named volume, and the site lies in the VOLUME of its image, which this file does not mention.
x-common: &common
  pull_policy: never
  restart: always

services:
  db:
    <<: *common
    image: quorate-stacks/mariadb:1
    environment: {MARIADB_DATABASE: wordpress, MARIADB_USER: wordpress, MARIADB_PASSWORD: drill}
    volumes: [db:/var/lib/mysql]
    healthcheck: {test: [CMD, mariadb-admin, --host=db, ping], interval: 1s, retries: 120}

  wordpress:
    <<: *common
    image: quorate-stacks/wordpress:1
    depends_on:
      db: {condition: service_healthy}
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: drill
    stop_signal: SIGQUIT
    stop_grace_period: 2s
    healthcheck: {test: nc 127.0.0.1 9000 </dev/null, interval: 1s, retries: 120}

  web:
    <<: *common
    image: quorate-stacks/nginx:1
    depends_on:
      wordpress: {condition: service_healthy}
    ports: ["8081:80"]
    volumes: [./nginx:/etc/nginx/conf.d]
    stop_grace_period: 2s

volumes:
  db:
