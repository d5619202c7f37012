# The Compose keys, except `build` and encryption. The stack is stored, and its tasks never start.
name: every-key
x-quorate: {priority: 60, placement: {pool: nowhere}}
services:
  container:
    image: registry.example/app:1
    blkio_config: {weight: 300}
    cap_add: [KILL]
    cap_drop: [ALL]
    cgroup: private
    cgroup_parent: batch
    command: serve
    configs: [{source: inline, target: /a, uid: "1", gid: "2", mode: 0440}, file, outside]
    container_name: one
    cpu_shares: 512
    cpus: 0.5
    cpuset: "0"
    depends_on: {swarm: {condition: service_healthy}}
    device_cgroup_rules: ["c 1:3 mr"]
    devices: ["/dev/zero:/dev/blank:r", example.com/gpu=all]
    dns: 192.0.2.53
    dns_opt: ["ndots:2"]
    dns_search: example.com
    domainname: example.com
    entrypoint: /init
    environment: [A=1]
    expose: [89, 90-92]
    extra_hosts: ["db=192.0.2.1"]
    gpus: &devices
      - {capabilities: [compute], driver: nvidia, count: 1, options: {a: b}}
      - {capabilities: [compute], device_ids: ["0"]}
    group_add: [44]
    healthcheck: {test: a, interval: 1.5m, timeout: 500ms, retries: 2, start_period: 3s, start_interval: 1s}
    hostname: one
    init: true
    ipc: shareable
    labels: [a=b]
    links: ["swarm:other"]
    logging: {driver: local, options: {max-file: "2"}}
    mem_limit: 1.5g
    mem_reservation: 64m
    mem_swappiness: 0
    memswap_limit: 2gb
    networks: {back: {aliases: [two]}, outside: }
    oom_kill_disable: true
    oom_score_adj: -5
    pid: host
    pids_limit: 100
    platform: linux/amd64
    ports:
      - {target: 53, published: 54, host_ip: 127.0.0.1, protocol: udp, mode: host, name: dns}
      - "8000-8001:80-81"
      - "127.0.0.1::82"
    pre_stop: [{command: drain now}]
    privileged: true
    pull_policy: never
    read_only: true
    restart: unless-stopped
    runtime: runc
    secrets: [{source: file, target: a, uid: "1", gid: "2", mode: "0400"}, variable, outside]
    security_opt: ["no-new-privileges:true"]
    shm_size: 128M
    stdin_open: true
    stop_grace_period: 1m
    stop_signal: SIGINT
    storage_opt: {size: 1G}
    sysctls: [net.core.somaxconn=77]
    tmpfs: /run:size=1m,exec
    tty: true
    ulimits: {nproc: 10, nofile: {soft: 1, hard: 2}}
    user: "1:2"
    userns_mode: host
    volumes:
      - /srv:/srv/:ro,z,rslave
      - outside:/old
      - {type: volume, source: data, target: /data, volume: {nocopy: true, subpath: a}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1m, mode: 0750}}
    working_dir: /srv
    x-quorate: {onNodeLoss: {replaceAfter: 1m}}
  swarm:
    image: registry.example/swarm:1
    pull_policy: never
    volumes: [/cache]
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      labels: {a: b}
      placement:
        constraints: [node.role == worker]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
      resources:
        limits: {cpus: "1", memory: 1G, pids: 10}
        reservations: {cpus: "0.25", memory: 20M, devices: *devices, generic_resources: [{discrete_resource_spec: {kind: a, value: 1}}]}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      update_config: &update
        {parallelism: 2, delay: 1s, failure_action: continue, monitor: 2s, max_failure_ratio: 0.3, order: start-first}
      rollback_config: *update
  once:
    image: registry.example/once:1
    pull_policy: never
    cpu_quota: 10000
    cpu_period: 20000
    deploy: {mode: replicated-job}
    entrypoint: []
    healthcheck: {disable: true}
    network_mode: host
    scale: 2
    uts: host
    volumes_from: ["swarm:ro"]
networks:
  back: {name: back, internal: true, labels: [a=b]}
  outside: {external: {name: public}}
volumes:
  data: {name: data, driver: local, driver_opts: {type: tmpfs, device: tmpfs}, labels: [a=b], x-quorate: {shared: true}}
  outside: {external: true}
configs:
  inline: {content: "token is $TOKEN", labels: [a=b]}
  file: {file: value.txt}
  outside: {external: true}
secrets:
  file: {file: value.txt, labels: [a=b]}
  variable: {environment: TOKEN}
  outside: {external: true}
