# Runs on the recorded node, with images from a registry, hooks, a written path and backups of the whole stack.
name: notes
x-quorate:
  backup: {target: /var/lib/golden-backups/notes, passwordSecret: restic}
x-common: &common
  command: sleep 1000
  stop_signal: SIGKILL
services:
  app:
    <<: *common
    image: 127.10.1.1:17425/notes:deployed
    container_name: notes-app
    volumes: ["data:/data", "/var/lib/golden-notes:/notes"]
    pre_start: [{command: touch /data/migrated /notes/first}]
    post_start: [{command: "true", user: root, working_dir: /data, environment: {MODE: full}}]
    pre_stop: [{command: "true"}, {command: sync}]
    x-quorate:
      update: {minHealthy: 0s}
      imageUpdates: {action: deploy, schedule: "${SCHEDULE:-0 3 29 2 *}", timeZone: Europe/Berlin}
  worker:
    <<: *common
    image: 127.10.1.1:17425/notes:announced
    command: httpd -f -p 443
    devices: ["/dev/zero:/dev/blank:r"]
    depends_on: {app: {condition: service_started, required: false, restart: true}}
    labels:
      traefik.enable: "true"
      traefik.http.routers.notes.rule: Host(`notes.golden.example`) && Path(`/feed`)
      traefik.http.services.notes.loadbalancer.server.port: "443"
      traefik.http.services.notes.loadbalancer.server.scheme: https
    x-quorate:
      imageUpdates: {action: notify, schedule: "${SCHEDULE:-0 3 29 2 *}"}
volumes:
  data:
secrets:
  restic: {external: true}
