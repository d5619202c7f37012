# Like web.yaml, for machines without a Docker engine: six processes, spread over the nodes.
# Their output goes to rotated files in the agent's data directory.
apiVersion: quorate/v1
name: web
type: service
replicas: 6
labels: {tier: front}

placement:
  constraints:
    - node.os == linux
  strategy: spread

containers:
  app:
    runtime: process     # runs in its own process group on the node
    command: ["/bin/sh", "-c", "while :; do date; sleep 5; done"]
    env: {LANG: C}
    resources:
      reserve: {cpu: 10m, memory: 8MiB}
    stop: {signal: SIGTERM, grace: 1s}

restart: {condition: any, attempts: 3, window: 5m, delay: 1s, maxDelay: 30s}
reschedule: {attempts: unlimited, delay: 2s, maxDelay: 5m}
