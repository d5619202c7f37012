x-quorate: {survive: node-loss}

services:
  db:
    image: ${REGISTRY}/postgres:1
    restart: unless-stopped
    volumes: [db:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready], interval: 5s, retries: 60}

  # Its data is in the VOLUME of the image.
  queue:
    image: ${REGISTRY}/redis:1
    restart: unless-stopped
    command: redis-server --appendonly yes --protected-mode no
    ports: ["6379:6379"]

  worker:
    image: ${REGISTRY}/web:1
    restart: unless-stopped
    command: python3 /orders.py worker
    depends_on:
      db: {condition: service_healthy}
      queue: {condition: service_started}
    volumes: [./orders.py:/orders.py:ro]

  web:
    image: ${REGISTRY}/web:1
    restart: unless-stopped
    command: python3 /orders.py web
    depends_on: [db, queue, worker]
    ports: ["8002:8080"]
    volumes: [./orders.py:/orders.py:ro]

volumes:
  db:
