services:
  root:
    build: .
    env_file: base.env
    label_file: base.env
    cap_add: [KILL]
  app:
    extends: root
    environment: [B=base, "C=${COMPOSE_PROJECT_NAME}"]
    expose: [80]
    volumes: ["./base.env:/base.env:ro", "~/cache:/cache"]
