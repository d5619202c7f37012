x-quorate: {survive: node-loss}

services:
  web:
    image: ${REGISTRY}/sqlite:1
    restart: unless-stopped
    command: httpd -f -p 8080 -h /www
    labels:
      traefik.http.routers.notes.rule: Host(`notes.test`)
      traefik.http.services.notes.loadbalancer.server.port: 8080
    volumes: [/var/lib/notes:/data, ./cgi-bin:/www/cgi-bin:ro]
