x-quorate: {survive: node-loss}

services:
  web:
    extends: {file: ../notes/compose.yaml, service: web}
    image: quorate-test/sqlite:1
    pull_policy: never
