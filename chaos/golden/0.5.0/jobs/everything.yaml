# The fields of 0.2.0 that a service can combine. The stack every-key covers those under `engine` and `mountOptions`.
apiVersion: quorate/v1
name: everything
namespace: shop
variables: {}
replicas: 0
priority: 70
labels: {team: shop}
placement:
  constraints: ["node.labels.zone in [a, b]", node.kernel >= 3.10, distinct_hosts]
  pool: [default, gpu]
  maxPerNode: 2
  strategy: binpack
  spread: [{attribute: node.labels.zone, weight: 80, targets: {a: 50, b: 25}}]
  affinities: [{match: node.labels.disk == ssd, weight: -20}]
  jobAffinities: [{job: cache, topology: node.zone, weight: 80}]
  jobAntiAffinities: [db]
restart: {condition: on-failure, attempts: 4, window: 6m, delay: 3s, maxDelay: 2m}
reschedule: {attempts: 7, delay: 8s, maxDelay: 9m}
update:
  parallelism: 50%
  order: stop-first
  delay: 10s
  health: running
  minHealthy: 30s
  healthyDeadline: 2m
  progressDeadline: 20m
  maxFailureRatio: 0.1
  onFailure: rollback
  rollback: {parallelism: all, order: stop-first, delay: 5s, minHealthy: 5s, maxFailureRatio: 0.2, onFailure: continue}
migrate: {parallelism: 2, minHealthy: 30s, rebalance: never}
onNodeLoss: {singleInstance: true, replaceAfter: 5m}
service: {endpointMode: dnsrr}
networks: [default, {name: back, aliases: [api]}]
routes:
  - {host: everything.example, path: /api, port: http, stripPrefix: true, protocol: h2c, timeout: 5m}
ports:
  http: {container: 8080, publish: {mode: ingress, port: 8100}}
  dns: {container: 53, protocol: udp, publish: {port: 5353, hostIp: 127.0.0.1}}
  range: {container: 9000, count: 10, publish: {mode: host}}
volumes:
  cache: {type: tmpfs, size: 256MiB}
  data: {size: 16MiB, class: local, perSlot: true, labels: {backup: daily}}
  old: {source: archive, external: true, readOnly: true}
  memory: {driver: local, driverOptions: {type: tmpfs, device: tmpfs}}
  tls: {type: bind, source: /etc/ssl/shop, readOnly: true}
containers:
  app:
    image: registry.example/shop/web:1.27
    imagePull: {policy: never, secret: registry}
    command: [/app/server]
    args: [--slot, "${task.slot}"]
    env: {LOG_LEVEL: info}
    user: "10001:10001"
    workdir: /app
    hostname: web
    containerLabels: {com.example.team: shop}
    mounts: ["cache:/cache", "data:/data", "old:/old", "memory:/memory", "tls:/tls:ro"]
    resources:
      reserve: {cpu: 500m, memory: 256MiB}
      limit: {cpu: 2, memory: 512MiB, pids: 512}
      devices: [{kind: gpu, count: 2}]
    stop: {signal: SIGINT, grace: 12s, preStop: {exec: [/app/drain], timeout: 5s}}
    security: {capAdd: [NET_ADMIN], capDrop: [ALL], readOnlyRoot: true, noNewPrivileges: true, options: [seccomp=unconfined]}
    init: true
    ulimits: {nofile: "1024:4096"}
    sysctls: {net.core.somaxconn: "1024"}
    shmSize: 128MiB
    devices: ["/dev/zero:/dev/blank:r"]
    extraHosts: ["db:192.0.2.10"]
    dns: {servers: [192.0.2.53], search: [example.com], options: ["ndots:2"]}
    groups: ["44"]
    tty: true
    logs: {driver: local, options: {mode: non-blocking}, maxSize: 10MiB, maxFiles: 3}
    health:
      readiness: {http: {port: http, path: /healthz, headers: {Host: example.com}}, interval: 5s, timeout: 1s, failures: 5}
      liveness: {grpc: {port: 8080, service: shop.Web}, startPeriod: 30s, startInterval: 1s}
      startup: {exec: [/app/started]}
      ignoreImage: true
    secrets: [{name: registry@1, target: /etc/key, env: KEY, mode: "0400", uid: 1000, gid: 1000}]
  prepare: {image: registry.example/prepare, imagePull: never, hook: prestart, order: 1, hookTimeout: 30s}
  proxy: {image: registry.example/proxy, imagePull: never, hook: sidecar, order: 2, health: {readiness: {tcp: 9901}}}
  report: {image: registry.example/report, imagePull: never, hook: poststop}
