# Two replicas of a web server, at http://localhost:8000.
name: first
services:
  web:
    image: busybox:1
    init: true
    command: sh -c 'echo "$$GREETING from $$(hostname)" >/tmp/index.html && exec httpd -f -v -p 80 -h /tmp'
    environment: {GREETING: Hello}
    ports: ["8000:80"]
    deploy: {replicas: 2}
