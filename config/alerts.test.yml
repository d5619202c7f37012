# Tests for the alerting rules: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a dead agent is not reported as a manager
    interval: 1m
    input_series:
      - { series: 'up{job="quorate", instance="m1", role="manager"}', values: 0x10 }
      - { series: 'up{job="quorate", instance="m2", role="manager"}', values: 1x10 }
      - { series: 'up{job="quorate", instance="unlabelled"}', values: 0x10 }
      - { series: 'up{job="quorate", instance="n1", role="agent"}', values: 0x10 }
      - { series: 'up{job="other", instance="db"}', values: 0x10 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="QuorateManagerDown", instance="m1"}', value: 1 }
          - { labels: '{alertname="QuorateManagerDown", instance="unlabelled"}', value: 1 }
          - { labels: '{alertname="QuorateAgentDown", instance="n1"}', value: 1 }

  - name: cluster-wide alerts survive a leader change
    interval: 1m
    input_series:
      - { series: 'quorate_nodes{instance="m1", status="down"}', values: 1 1 1 1 stale }
      - { series: 'quorate_nodes{instance="m2", status="down"}', values: _ _ _ _ 1 1 1 }
    promql_expr_test:
      - expr: count by (alertname, status) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="QuorateNodeDown", status="down"}', value: 1 }

  - name: a mass silence alerts while it lasts
    interval: 1m
    input_series:
      - { series: 'quorate_nodes_suspected{instance="m1"}', values: 0 3 3 0 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="QuorateNodesSuspected"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []

  - name: deployment alerts clear after a successful deployment
    interval: 1m
    input_series:
      - { series: 'quorate_deployments{instance="m1", status="failed"}', values: 1x20 0x5 }
      - { series: 'quorate_deployments{instance="m1", status="rolled_back"}', values: 1x20 0x5 }
      - { series: 'quorate_deployments{instance="m1", status="paused"}', values: 1x20 0x5 }
      - { series: 'quorate_deployments{instance="m1", status="running"}', values: 1x25 }
    promql_expr_test:
      - expr: count by (alertname, status) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="QuorateDeploymentFailed", status="failed"}', value: 1 }
          - { labels: '{alertname="QuorateDeploymentFailed", status="rolled_back"}', value: 1 }
          - { labels: '{alertname="QuorateDeploymentPaused", status="paused"}', value: 1 }
      - expr: count by (alertname, status) (ALERTS{alertstate="firing"})
        eval_time: 22m
        exp_samples: []

  - name: a restart loop names the job
    interval: 1m
    input_series:
      - { series: 'quorate_task_restarts_total{job="quorate", namespace="shop", exported_job="web", job_name="web"}', values: 0+2x20 }
      - { series: 'quorate_task_restarts_total{job="quorate", namespace="shop", exported_job="db", job_name="db"}', values: 9x20 }
    promql_expr_test:
      - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="QuorateTaskRestartLoop", job_name="web"}', value: 1 }

  - name: renewal clears the certificate alert
    interval: 1m
    input_series:
      - { series: 'quorate_certificate_expiry_timestamp_seconds{instance="bad"}', values: 518400x20 7776000x5 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{instance="good"}', values: 691200x25 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="QuorateCertificateExpiring", instance="bad"}', value: 1 }
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 22m
        exp_samples: []

  - name: consensus alerts fire only for the unhealthy manager
    interval: 1m
    input_series:
      - { series: 'quorate_raft_has_leader{instance="bad"}', values: 0x30 }
      - { series: 'quorate_raft_has_leader{instance="good"}', values: 1x30 }
      - { series: 'quorate_raft_is_leader{instance="bad"}', values: 1x30 }
      - { series: 'quorate_raft_is_leader{instance="good"}', values: 1x30 }
      - { series: 'quorate_state_divergences{instance="bad"}', values: 1x30 }
      - { series: 'quorate_state_divergences{instance="good"}', values: 0x30 }
      - { series: 'quorate_raft_term{instance="bad"}', values: 1+1x30 }
      - { series: 'quorate_raft_term{instance="good"}', values: 7x30 }
      - { series: 'quorate_raft_proposals_failed_total{instance="bad"}', values: 0+1x30 }
      - { series: 'quorate_raft_proposals_failed_total{instance="good"}', values: 3x30 }
      - { series: 'quorate_raft_timer_strain_ratio{instance="bad"}', values: 2x30 }
      - { series: 'quorate_raft_timer_strain_ratio{instance="good"}', values: 0.5x30 }
      - { series: 'quorate_raft_clock_offset_seconds{instance="bad"}', values: -11x30 }
      - { series: 'quorate_raft_clock_offset_seconds{instance="good"}', values: 1x30 }
      - { series: 'quorate_raft_replication_lag_entries{instance="bad"}', values: 20000x30 }
      - { series: 'quorate_raft_replication_lag_entries{instance="good"}', values: 5x30 }
      - { series: 'quorate_raft_failure_tolerance{instance="bad"}', values: 0x30 }
      - { series: 'quorate_raft_failure_tolerance{instance="good"}', values: 0x30 }
      - { series: 'quorate_raft_voters{instance="bad"}', values: 3x30 }
      - { series: 'quorate_raft_voters{instance="good"}', values: 1x30 }
      - { series: 'quorate_raft_commit_duration_seconds_bucket{instance="bad", le="0.1"}', values: 0x30 }
      - { series: 'quorate_raft_commit_duration_seconds_bucket{instance="good", le="0.1"}', values: 0+9x30 }
      - { series: 'quorate_raft_commit_duration_seconds_bucket{instance="bad", le="1"}', values: 0+9x30 }
      - { series: 'quorate_raft_commit_duration_seconds_bucket{instance="good", le="1"}', values: 0+9x30 }
      - { series: 'quorate_raft_commit_duration_seconds_bucket{instance="bad", le="+Inf"}', values: 0+9x30 }
      - { series: 'quorate_raft_commit_duration_seconds_bucket{instance="good", le="+Inf"}', values: 0+9x30 }
      - { series: 'quorate_store_fsync_duration_seconds_bucket{instance="bad", le="0.1"}', values: 0x30 }
      - { series: 'quorate_store_fsync_duration_seconds_bucket{instance="good", le="0.1"}', values: 0+9x30 }
      - { series: 'quorate_store_fsync_duration_seconds_bucket{instance="bad", le="1"}', values: 0+9x30 }
      - { series: 'quorate_store_fsync_duration_seconds_bucket{instance="good", le="1"}', values: 0+9x30 }
      - { series: 'quorate_store_fsync_duration_seconds_bucket{instance="bad", le="+Inf"}', values: 0+9x30 }
      - { series: 'quorate_store_fsync_duration_seconds_bucket{instance="good", le="+Inf"}', values: 0+9x30 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuorateNoLeader", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateStatesDiffer", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateTermRising", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateProposalsFailing", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateTimersTight", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateClockOff", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateFollowerLag", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateQuorumAtRisk", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateCommitSlow", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateFsyncSlow", instance="bad"}', value: 1 }

  - name: a hung backup is overdue without having failed
    interval: 1m
    input_series:
      - { series: 'quorate_backup_age_seconds{instance="hung"}', values: 7200+60x15 }
      - { series: 'quorate_backup_age_seconds{instance="failed"}', values: 3600+60x15 }
      - { series: 'quorate_backup_interval_seconds{instance="hung"}', values: 3600x15 }
      - { series: 'quorate_backup_interval_seconds{instance="failed"}', values: 3600x15 }
      - { series: 'quorate_backup_failing{instance="hung"}', values: 0x15 }
      - { series: 'quorate_backup_failing{instance="failed"}', values: 1x15 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="QuorateBackupStale", instance="hung"}', value: 1 }
          - { labels: '{alertname="QuorateBackupFailed", instance="failed"}', value: 1 }

  - name: gateway certificates alert per host, relative to their lifetime and across a leader change
    interval: 1m
    input_series:
      # 13 and 20 days left of 90, 13 days left of a year, and 2 days left of 6.
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="m1", host="late", source="acme"}', values: 1123200x66 stale }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="m1", host="late", source="acme"}', values: 7776000x66 stale }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="m2", host="late", source="acme"}', values: _x67 1123200x3 }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="m2", host="late", source="acme"}', values: _x67 7776000x3 }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="m1", host="fresh", source="acme"}', values: 1728000x70 }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="m1", host="fresh", source="acme"}', values: 7776000x70 }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="m1", host="uploaded", source="secret"}', values: 1123200x70 }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="m1", host="uploaded", source="secret"}', values: 31536000x70 }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="m1", host="short-lived", source="acme"}', values: 172800x70 }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="m1", host="short-lived", source="acme"}', values: 518400x70 }
      - { series: 'quorate_gateway_certificate_failed_orders{instance="m1", host="never-issued"}', values: 4x70 }
      - { series: 'quorate_gateway_certificate_failed_orders{instance="m1", host="fresh"}', values: 2x10 0x60 }
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 69m
        exp_samples:
          - { labels: '{alertname="QuorateGatewayCertificateExpiring", host="late"}', value: 1 }
          - { labels: '{alertname="QuorateGatewayCertificateExpiring", host="uploaded"}', value: 1 }
          - { labels: '{alertname="QuorateGatewayOrdersFailing", host="never-issued"}', value: 1 }

  - name: a stack alerts while it stays unhealthy, also across a change of leader
    interval: 1m
    input_series:
      - { series: 'quorate_stack_health{instance="m1", stack="broken", health="down"}', values: 1x3 stale }
      - { series: 'quorate_stack_health{instance="m2", stack="broken", health="degraded"}', values: _x4 1x3 }
      - { series: 'quorate_stack_health{instance="m2", stack="restarting", health="down"}', values: _x5 1x2 }
      - { series: 'quorate_stack_health{instance="m2", stack="idle", health="stopped"}', values: 1x7 }
    promql_expr_test:
      - expr: count by (alertname, stack) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="QuorateStackUnhealthy", stack="broken"}', value: 1 }

  - name: volumes alert on lasting failures, on hung backups and on stale standby copies
    interval: 1m
    input_series:
      - { series: 'quorate_volume_backup_failing{instance="m1", volume="failing"}', values: 1x20 stale }
      - { series: 'quorate_volume_backup_failing{instance="m2", volume="failing"}', values: _x21 1x20 }
      - { series: 'quorate_volume_backup_failing{instance="m1", volume="retried"}', values: 0x20 1x15 0x5 }
      - { series: 'quorate_volume_backup_overdue_seconds{instance="m1", volume="hung"}', values: 7200+60x40 }
      - { series: 'quorate_volume_backup_overdue_seconds{instance="m1", volume="running"}', values: 0+60x40 }
      - { series: 'quorate_volume_standby_age_seconds{instance="m1", volume="stale"}', values: 0+60x40 }
      - { series: 'quorate_volume_standby_age_seconds{instance="m1", volume="fresh"}', values: 70x40 }
      - { series: 'quorate_volume_standby_interval_seconds{instance="m1", volume="stale"}', values: 60x40 }
      - { series: 'quorate_volume_standby_interval_seconds{instance="m1", volume="fresh"}', values: 60x40 }
    promql_expr_test:
      - expr: count by (alertname, volume) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="QuorateVolumeBackupFailing", volume="failing"}', value: 1 }
          - { labels: '{alertname="QuorateVolumeBackupOverdue", volume="hung"}', value: 1 }
          - { labels: '{alertname="QuorateVolumeStandbyStale", volume="stale"}', value: 1 }
