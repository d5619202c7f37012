apiVersion: quorate/v1
name: everything
namespace: shop
type: service
replicas: 3
priority: 70
labels: {team: shop}
placement:
  constraints: [node.os == linux, node.labels.disk != hdd]
  maxPerNode: 2
  strategy: binpack
restart: {condition: on-failure, attempts: 4, window: 6m, delay: 3s, maxDelay: 2m}
reschedule: {attempts: 7, delay: 8s, maxDelay: 9m}
ports:
  http: {container: 8080, protocol: tcp, publish: {port: 80, mode: host}}
  dns: {container: 53, protocol: udp}
volumes:
  cache: {type: tmpfs, size: 256MiB}
  data: {type: volume, source: shop-data}
  tls: {type: bind, source: /etc/ssl/shop, readOnly: true}
containers:
  app:
    runtime: docker
    image: registry.example/shop/web:1.27
    imagePull: {policy: never}
    command: [/app/server]
    args: [--listen, ":8080", "${PORT:-80}"]
    env: {LOG_LEVEL: info, PRICE: "$$5", CACHE: "${HOME}/cache"}
    user: "10001"
    workdir: /app
    mounts:
      - {volume: cache, target: /var/cache/app}
      - {volume: data, target: /data}
      - {volume: tls, target: /etc/tls, readOnly: true}
    resources:
      reserve: {cpu: 500m, memory: 256MiB}
      limit: {cpu: 2, memory: 512MiB, pids: 512}
    stop: {signal: SIGINT, grace: 12s}
