# Every field of a job file. Where a field has a default, it stands here: leave out what you do not change.
apiVersion: quorate/v1
name: everything         # unique in its namespace; small letters, digits and -
namespace: default       # or --namespace
type: service            # replicas that always run; batch: work that ends
replicas: 1              # of a service; 0 stops all. A batch has instead
                         #   completions: 1      successful runs in all
                         #   parallelism: 1      of them at once; the default is all
priority: 50             # 1 to 100: the higher is placed first
labels: {team: shop}     # your own, for --selector

placement:
  constraints:           # all must hold; == or != on node.name, node.os, node.arch and node.labels.KEY
    - node.os == linux
    - node.labels.disk != hdd
  maxPerNode: 2          # most tasks of this job on one node; the default is any number
  strategy: spread       # even numbers of tasks per node; binpack fills nodes up instead

# In place, by the agent alone, also while no manager can be reached.
restart:
  condition: any         # on-failure is the default of a batch; or never
  attempts: 3            # so many within the window; then the task has failed
  window: 5m
  delay: 2s              # before the first one; doubles up to
  maxDelay: 1m

# By the leader, maybe on another node, once a task has failed or its node is lost.
reschedule:
  attempts: unlimited    # or a number
  delay: 5s              # before the first one; doubles up to
  maxDelay: 10m

ports:
  http:
    container: 8080      # the port that the container listens on
    protocol: tcp        # or udp
    publish:             # also on the node: then one task of the job per node; the default is not to
      port: 80
      mode: host         # the only one

volumes:                 # for the mounts of the container
  cache: {type: tmpfs, size: 256MiB}             # memory; without a size as much as the node allows
  data: {type: volume, source: shop-data}        # a volume of the engine, made when it is missing
  tls: {type: bind, source: /etc/ssl/shop, readOnly: true}   # a folder of the node

# One container, under any name. Its fields may also stand at the top of the file, without this.
containers:
  app:
    runtime: docker      # or process: a program of the node, without an image
    image: registry.example/shop/web:1.27        # its digest is pinned when the job is submitted
    imagePull:
      policy: if-missing # or always, never
    command: ["/app/server"]                     # instead of the image's entry point
    args: ["--listen", ":8080"]                  # instead of the image's command
    env: {LOG_LEVEL: info}
    user: "10001"        # the default is the image's
    workdir: /app        # the default is the image's
    mounts:
      - {volume: cache, target: /var/cache/app}
      - {volume: data, target: /data}
      - {volume: tls, target: /etc/tls, readOnly: true}
    resources:
      reserve:           # what the scheduler sets aside on the node; the default is nothing
        cpu: 500m        # half a core, also 0.5
        memory: 256MiB
      limit:             # what the engine enforces; the default is no limit
        cpu: 2
        memory: 512MiB
        pids: 512
    stop:
      signal: SIGTERM
      grace: 10s         # then SIGKILL
