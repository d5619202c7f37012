# Quorate waits less long than by default before it calls a new task healthy.
x-quorate:
  update: {minHealthy: 1s}
  migrate: {minHealthy: 1s}

x-broker: &broker
  image: quorate-stacks/rabbitmq:1
  pull_policy: never
  restart: unless-stopped
  environment:
    # One scheduler that does not spin leaves the cores to the others.
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: -setcookie drill +S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none
    # Only flags of the core. RabbitMQ 3.10 crashes on boot if it asks its peer to enable the flag of a plugin that the
    # peer has not loaded yet, which can happen whenever both start together.
    RABBITMQ_FEATURE_FLAGS: implicit_default_bindings,maintenance_mode_status,quorum_queue,user_limits,virtual_host_metadata
    REVISION: ${REVISION:-1}
  stop_grace_period: 30s
  # The port opens only after the broker has looked for its peer.
  healthcheck: {test: nc 127.0.0.1 5672 </dev/null, interval: 1s, retries: 180}

services:
  rabbit1:
    <<: *broker
    hostname: rabbit1
    ports: ["${LISTEN:-}18671:15672"]
    volumes:
      - data1:/var/lib/rabbitmq
      - ./rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro
      - ./enabled_plugins:/etc/rabbitmq/enabled_plugins:ro

  rabbit2:
    <<: *broker
    hostname: rabbit2
    ports: ["${LISTEN:-}18672:15672"]
    volumes:
      - data2:/var/lib/rabbitmq
      - ./rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro
      - ./enabled_plugins:/etc/rabbitmq/enabled_plugins:ro

volumes:
  data1:
  data2:
