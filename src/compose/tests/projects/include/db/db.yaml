name: ignored
services:
  db:
    image: db:$TAG
    environment: [SHARED, TAG]
    volumes: ["./data:/data", "logs:/logs"]
volumes: {logs: }
