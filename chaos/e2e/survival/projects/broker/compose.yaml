# The programs are the machine's own, from Debian's packages.
x-quorate: {survive: node-loss}

services:
  # It has no `hostname:`, and files its queues under the name that it gets.
  rabbitmq:
    image: quorate-test/busybox:1
    pull_policy: never
    restart: unless-stopped
    init: true
    command: /usr/lib/rabbitmq/bin/rabbitmq-server
    environment:
      PATH: /usr/bin:/bin
      HOME: /var/lib/rabbitmq
      LANG: C.UTF-8
      RABBITMQ_LOGS: "-"
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: +S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -rabbit loopback_users []
    healthcheck: {test: nc 127.0.0.1 5672 </dev/null, interval: 5s, timeout: 20s, retries: 40}
    volumes:
      - queues:/var/lib/rabbitmq
      - /usr:/usr:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro

  web:
    image: quorate-test/busybox:1
    pull_policy: never
    restart: unless-stopped
    init: true
    command: /usr/bin/python3 /web.py
    depends_on: [rabbitmq]
    ports: ["8005:8080"]
    volumes:
      - ./web.py:/web.py:ro
      - /usr:/usr:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro

volumes:
  queues:
