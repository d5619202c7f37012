# Every field of 0.1.0, with its default where it has one.
apiVersion: quorate/v1
name: everything
namespace: default
type: service
replicas: 1
priority: 50
labels: {team: shop}
placement:
  constraints:
    - node.os == linux
    - node.labels.disk != hdd
  maxPerNode: 2
  strategy: spread
restart:
  condition: any
  attempts: 3
  window: 5m
  delay: 2s
  maxDelay: 1m
reschedule:
  attempts: unlimited
  delay: 5s
  maxDelay: 10m
ports:
  http:
    container: 8080
    protocol: tcp
    publish:
      port: 80
      mode: host
volumes:
  cache: {type: tmpfs, size: 256MiB}
  data: {type: volume, source: shop-data}
  tls: {type: bind, source: /etc/ssl/shop, readOnly: true}
containers:
  app:
    runtime: docker
    image: registry.example/shop/web:1.27
    imagePull:
      policy: if-missing
    command: ["/app/server"]
    args: ["--listen", ":8080"]
    env: {LOG_LEVEL: info}
    user: "10001"
    workdir: /app
    mounts:
      - {volume: cache, target: /var/cache/app}
      - {volume: data, target: /data}
      - {volume: tls, target: /etc/tls, readOnly: true}
    resources:
      reserve:
        cpu: 500m
        memory: 256MiB
      limit:
        cpu: 2
        memory: 512MiB
        pids: 512
    stop:
      signal: SIGTERM
      grace: 10s
