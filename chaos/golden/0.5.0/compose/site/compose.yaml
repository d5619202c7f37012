# Runs on the recorded node, with project files of each kind: read-only, sealed and writable.
name: site
services:
  web:
    image: quorate-test/busybox:1
    pull_policy: never
    stop_signal: SIGKILL
    command: httpd -f -p 80 -h /www
    volumes: ["./public:/www:ro", "./uploads:/uploads"]
    labels:
      traefik.enable: "true"
      traefik.http.routers.site.rule: Host(`site.example`)
      traefik.http.routers.site.middlewares: small
      traefik.http.middlewares.small.compress: "true"
      traefik.http.services.site.loadbalancer.server.port: "80"
