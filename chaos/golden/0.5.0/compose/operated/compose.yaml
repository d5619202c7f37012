# Runs on the recorded node. It is updated and rolled back, and then each service gets the command of its name.
name: operated
x-common: &common
  image: quorate-test/busybox:1
  pull_policy: never
  command: sleep 1000
  stop_signal: SIGKILL
  x-quorate: {update: {minHealthy: 0s}}
services:
  restart: {<<: *common, environment: {REVISION: "${REVISION:-first}"}}
  pause: *common
  stop: *common
