# The first commit of the repository that a source follows.
services:
  web:
    image: quorate-test/busybox:1
    pull_policy: never
    command: sleep 1000
    stop_signal: SIGKILL
