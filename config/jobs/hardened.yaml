# A web server with minimal privileges. chaos/images.sh builds the image locally.
#
#   quorate run config/jobs/hardened.yaml --var PORT=8081
apiVersion: quorate/v1
name: hardened
variables:
  PORT: 8080

image: quorate-test/busybox:1
imagePull: never
command: [/bin/httpd, -f, -p, "8080", -h, /www]
hostname: hardened-${task.slot}
ports:
  http: "127.0.0.1:${PORT}:8080"   # reachable only from the node itself

user: "65534:65534"
init: true                         # forwards signals and reaps zombies
security:
  capDrop: [ALL]
  noNewPrivileges: true
  readOnlyRoot: true
volumes:
  scratch: {type: tmpfs, size: 16MiB}
mounts: ["scratch:/tmp"]           # writable, unlike the root file system

resources:
  reserve: {cpu: 10m, memory: 8MiB}
  limit: {cpu: 500m, memory: 64MiB, pids: 64}
ulimits:
  core: 0
  nofile: {soft: 1024, hard: 4096}
logs: {maxSize: 10MiB, maxFiles: 3}
