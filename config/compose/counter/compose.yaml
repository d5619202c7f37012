# A web page that counts its visits in Redis, at http://localhost:8000.
name: counter
services:
  web:
    image: busybox:1
    init: true
    command: httpd -f -p 80 -h /site
    configs: [{source: page, target: /site/cgi-bin/index.cgi, mode: 0555}]
    depends_on: [db]
    deploy: {replicas: 3}
    ports: ["8000:80"]
  db:
    image: redis:7
    command: redis-server --appendonly yes --protected-mode no
    volumes: ["data:/data"]
volumes:
  data:
configs:
  page:
    content: |
      #!/bin/sh
      if reply=$$(printf 'INCR visits\r\nQUIT\r\n' | timeout 2 nc db 6379 | grep -o '^:[0-9]*'); then
        printf 'Content-Type: text/plain\r\n\r\nYou are visitor %s\n' "$${reply#:}"
      else
        printf 'Status: 503 Service Unavailable\r\n\r\nThe database does not respond\n'
      fi
