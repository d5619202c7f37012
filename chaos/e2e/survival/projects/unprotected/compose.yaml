services:
  web:
    image: ${REGISTRY}/sqlite:1
    restart: unless-stopped
    command: httpd -f -p 8080 -h /www
    ports: ["8004:8080"]
    volumes: [data:/data, ../notes/cgi-bin:/www/cgi-bin:ro]

volumes:
  data:
