# Sets every honoured key to a value that has an effect. It is converted, and never run.
x-quorate: {priority: 60}
services:
  hooked:
    image: hooked
    pre_start: [{command: migrate, image: tool, entrypoint: env, user: root, privileged: true, working_dir: /a, environment: [A=1]}]
    post_start: [{command: join, user: root, privileged: true, working_dir: /a, environment: [A=1]}]
    pre_stop: [{command: leave, user: root, privileged: true, working_dir: /a, environment: [A=1]}]
  container:
    image: app:1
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
    depends_on: {swarm: {condition: service_healthy, required: false, restart: true}}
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
    pull_policy: always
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
    build: {dockerfile_inline: FROM scratch}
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
  built:
    build:
      context: ..
      dockerfile: Containerfile
      args: [A=1, HOME, UNSET]
      target: app
      labels: [a=b]
      network: none
      cache_from: ["app:0"]
      extra_hosts: {db: 192.0.2.1}
      tags: ["app:2"]
      shm_size: 1m
      no_cache: true
      pull: true
      platforms: [linux/arm64]
      additional_contexts: [library=../library, "base=service:swarm"]
      ssh: [default, deploy=key]
      secrets: [variable, {source: file, target: token}]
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
  back: {name: back, internal: true, labels: [a=b], driver: macvlan, driver_opts: {encrypted: ""}, enable_ipv4: false}
  outside: {external: {name: public}}
volumes:
  data: {name: data, driver: local, driver_opts: {type: tmpfs, device: tmpfs}, labels: [a=b], x-quorate: {shared: true}}
  outside: {external: true}
configs:
  inline: {content: "home is $HOME", labels: [a=b]}
  file: {file: ../variables/raw.env}
  outside: {external: true}
secrets:
  file: {file: ../variables/raw.env, labels: [a=b]}
  variable: {environment: UNSET}
  outside: {external: true}
