# A batch of 20 successful runs, at most 4 at once. A failed run is replaced.
# Submitting a finished batch unchanged does nothing. To run it again, use `quorate stop sums`, then `quorate run`.
apiVersion: quorate/v1
name: sums
type: batch
completions: 20
parallelism: 4

containers:
  app:
    runtime: process
    command: ["/bin/sh", "-c", "seq 1 100000 | cksum"]
    resources:
      reserve: {cpu: 50m, memory: 8MiB}

restart: {condition: on-failure, attempts: 2, window: 1m, delay: 1s, maxDelay: 10s}
reschedule: {attempts: 5, delay: 1s, maxDelay: 1m}
