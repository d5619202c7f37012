# Takes over a project of Docker Compose on the recorded node, with its volume and its host name.
name: adopted
services:
  db:
    image: quorate-test/busybox:1
    pull_policy: never
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    x-quorate: {update: {minHealthy: 0s}}
volumes:
  data:
