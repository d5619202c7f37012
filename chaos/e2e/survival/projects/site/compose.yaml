x-quorate: {survive: node-loss}

services:
  pages:
    image: ${REGISTRY}/nginx:1
    restart: unless-stopped
    deploy: {replicas: 2}
    volumes: [./pages.conf:/etc/nginx/conf.d/default.conf:ro]

  web:
    image: ${REGISTRY}/nginx:1
    restart: unless-stopped
    deploy: {replicas: 2}
    depends_on: [pages]
    ports: ["8003:80"]
    labels:
      traefik.http.routers.site.rule: Host(`site.test`)
      traefik.http.services.site.loadbalancer.server.port: 80
    volumes: [./web.conf:/etc/nginx/conf.d/default.conf:ro]
