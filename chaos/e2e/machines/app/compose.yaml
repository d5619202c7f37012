name: hello
services:
  web:
    build: .
    entrypoint: [/entrypoint.sh]
    volumes:
      - ./entrypoint.sh:/entrypoint.sh:ro
      # The drill makes this one private, so that it travels as a secret and is mounted from /run.
      - ./private.sh:/private.sh:ro
    init: true
    ports: ["8000:8080"]
    deploy: {replicas: 3}
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8080
      interval: 2s
    x-quorate:
      routes: [{host: hello.example.com, port: 8080}]
