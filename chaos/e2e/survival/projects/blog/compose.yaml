x-quorate: {survive: node-loss}

services:
  db:
    image: ${REGISTRY}/mariadb:1
    restart: unless-stopped
    environment: {MARIADB_DATABASE: wordpress, MARIADB_USER: wordpress, MARIADB_PASSWORD: drill}
    volumes: [db:/var/lib/mysql]
    healthcheck: {test: [CMD, mariadb-admin, --host=127.0.0.1, ping], interval: 5s, retries: 60}

  wordpress:
    image: ${REGISTRY}/wordpress:1
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: drill
    volumes: [site:/var/www/html, ./records.php:/opt/records.php:ro]

  web:
    image: ${REGISTRY}/nginx:1
    restart: unless-stopped
    depends_on: [wordpress]
    ports: ["8001:80"]
    volumes: [./nginx.conf:/etc/nginx/conf.d/default.conf:ro]

volumes:
  db:
  site:
