# The new service never becomes healthy, so the one in before.yaml keeps the port.
name: renamed
services:
  new:
    image: quorate-test/busybox:1
    pull_policy: never
    command: httpd -f -p 80 -h /www
    stop_signal: SIGKILL
    ports: ["8090:80"]
    healthcheck: {test: "false", interval: 1m, start_period: 1h}
