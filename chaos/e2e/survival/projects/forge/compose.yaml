x-quorate: {survive: node-loss}

services:
  db:
    image: quorate-test/postgres:1
    pull_policy: never
    restart: unless-stopped
    volumes: [db:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, timeout: 10s, retries: 60}

  # Gitea and Git are the machine's own. The files are in a directory of the project.
  web:
    image: quorate-test/busybox:1
    pull_policy: never
    restart: unless-stopped
    command: /gitea -c /data/app.ini web
    environment: {PATH: "/usr/bin:/bin", HOME: /data}
    ports: ["8006:3000"]
    depends_on:
      db: {condition: service_healthy}
    healthcheck: {test: "wget -qO- 127.0.0.1:3000/api/healthz", interval: 3s, timeout: 10s, retries: 60}
    volumes:
      - ./data:/data
      - ${GITEA}:/gitea:ro
      - /usr:/usr:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro

volumes:
  db:
