# Six replicas of a small web server, spread over the nodes. The image is built locally by chaos/images.sh.
#
#   quorate run config/jobs/web.yaml      submit it, and wait until all six run
#   quorate ps web                        show where they run
#   quorate scale web=9                   add replicas
#   quorate stop web                      stop the job
apiVersion: quorate/v1
name: web
type: service            # keeps its replicas running; the other type is batch
replicas: 6
labels: {tier: front}

placement:
  constraints:           # all must hold
    - node.os == linux
  strategy: spread       # balances tasks across nodes; binpack fills nodes instead

ports:
  http: {container: 8080}     # add publish: {port: 80} to publish it, which allows one task per node

containers:
  app:
    runtime: docker
    image: quorate-test/busybox:1
    imagePull: {policy: never}         # if-missing is the default; this image is not in a registry
    command: ["/bin/httpd", "-f", "-p", "8080", "-h", "/www"]
    env: {LANG: C}
    resources:
      reserve: {cpu: 10m, memory: 8MiB}    # what the scheduler sets aside
      limit: {memory: 64MiB, pids: 64}     # what the engine enforces
    stop: {signal: SIGTERM, grace: 1s}

# The agent restarts a container in place, even while no manager is reachable.
restart: {condition: any, attempts: 3, window: 5m, delay: 1s, maxDelay: 30s}
# The leader replaces a task once the agent has given up or the node is lost.
reschedule: {attempts: unlimited, delay: 2s, maxDelay: 5m}
