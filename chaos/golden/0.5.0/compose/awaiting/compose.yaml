# The first commit of a source with variables. The second one empties MODE, and waits for approval.
services:
  web:
    image: quorate-test/busybox:1
    pull_policy: never
    command: sleep 1000
    stop_signal: SIGKILL
    environment: {MODE: "${MODE}", REGION: "${REGION}"}
    x-quorate: {update: {minHealthy: 0s}}
