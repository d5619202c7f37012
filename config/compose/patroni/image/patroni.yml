scope: postgres
log: {deduplicate_heartbeat_logs: true}
watchdog: {mode: "off"}

etcd3:
  hosts: etcd-1:2379,etcd-2:2379,etcd-3:2379

restapi:
  listen: 0.0.0.0:8008

# Read only when the database is created. Later, use patronictl edit-config.
bootstrap:
  initdb: [data-checksums]
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 9
    # A commit waits for either replica, and waits on if there is none.
    synchronous_mode: quorum
    synchronous_mode_strict: true
    # Without etcd, the primary goes on while it reaches both replicas.
    failsafe_mode: true
    # With max_slot_wal_keep_size, this limits the log that is kept for an absent replica.
    member_slots_ttl: 7d
    postgresql:
      use_pg_rewind: true
      parameters: {max_slot_wal_keep_size: 10GB}

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  pgpass: /tmp/pgpass
  basebackup: {checkpoint: fast}
  # A former primary that cannot be rewound is copied from the new one.
  remove_data_directory_on_rewind_failure: true
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all all peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
