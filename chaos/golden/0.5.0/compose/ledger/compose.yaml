# Runs on two machines with DRBD. The data group is one disk of the default size, and the volume `small` another.
name: ledger
x-quorate:
  standby: {sync: true}
  update: {minHealthy: 0s}
  migrate: {minHealthy: 0s}
x-common: &common
  image: quorate-test/busybox:1
  pull_policy: never
  command: sleep 100000
  stop_signal: SIGKILL
services:
  app:
    <<: *common
    volumes: ["data:/named", "./files:/project", "/srv/ledger:/path"]
    x-quorate: {placement: {dataGroup: main}}
  index:
    <<: *common
    volumes: ["index:/named"]
    x-quorate: {placement: {dataGroup: main}}
  small:
    <<: *common
    volumes: ["small:/named"]
volumes:
  data:
  index:
  small:
    x-quorate: {size: 64MiB}
