services:
  web:
    extends: {file: common/base.yaml, service: app}
    environment: {B: web}
    cap_add: [CHOWN]
    expose: !reset []
  worker:
    extends: web
    cap_add: !override [NET_RAW]
    command: work
