# Quorate waits less long than by default before it calls a new task healthy.
x-quorate:
  update: {minHealthy: 1s}
  migrate: {minHealthy: 1s}

x-member: &member
  image: quorate-stacks/etcd:1
  pull_policy: never
  restart: unless-stopped
  # A member listens for its peers on the address that its own name has.
  command:
    - sh
    - -ac
    - |
      . /etc/etcd/settings.env
      ETCD_NAME=$$(hostname)
      ETCD_LISTEN_PEER_URLS=http://$$(hostname -i):2380
      ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$$ETCD_NAME:2380
      ETCD_ADVERTISE_CLIENT_URLS=http://$$ETCD_NAME:2379
      exec etcd
  environment:
    REVISION: ${REVISION:-1}
  stop_grace_period: 2s
  # Passes only with a quorum, so the members must find each other before they are healthy.
  healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1:2379/health"], interval: 1s, timeout: 3s, retries: 120}

services:
  etcd1:
    <<: *member
    hostname: etcd1
    volumes: [data1:/data, ./settings.env:/etc/etcd/settings.env:ro]

  etcd2:
    <<: *member
    hostname: etcd2
    volumes: [data2:/data, ./settings.env:/etc/etcd/settings.env:ro]

  etcd3:
    <<: *member
    hostname: etcd3
    volumes: [data3:/data, ./settings.env:/etc/etcd/settings.env:ro]

volumes:
  data1:
  data2:
  data3:
