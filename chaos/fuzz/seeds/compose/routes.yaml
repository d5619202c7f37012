services:
  web:
    image: web
    labels:
      traefik.http.routers.a.rule: Host(`example.com`) && PathPrefix(`/api`)
      traefik.http.routers.a.middlewares: strip
      traefik.http.middlewares.strip.stripprefix.prefixes: /api
      traefik.http.services.a.loadbalancer.server.port: 80
  copy:
    extends: web
    labels: !reset {}
    network_mode: service:web
    volumes_from: [web]
