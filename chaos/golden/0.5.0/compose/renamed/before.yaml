# Runs on the recorded node until compose.yaml renames its service.
name: renamed
services:
  old:
    image: quorate-test/busybox:1
    pull_policy: never
    command: httpd -f -p 80 -h /www
    stop_signal: SIGKILL
    ports: ["8090:80"]
    x-quorate: {update: {minHealthy: 0s}}
