# Prometheus alerting rules for the scrape configuration in prometheus.yml. Add this file to rule_files.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoLeader
        expr: quorate_raft_has_leader == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "A manager has no leader"
          description: "{{ $labels.instance }} has had no leader for 30 s and cannot serve writes. Run 'quorate cluster status' and start any unreachable managers."
      - alert: QuorateStatesDiffer
        expr: quorate_state_divergences > 0
        labels: { severity: critical }
        annotations:
          summary: "Manager states have diverged"
          description: "The state of {{ $labels.instance }} differs from that of {{ $value }} other managers at the same revision. Run 'quorate raft verify' to find the divergent manager, then replace it."
      - alert: QuorateManagerDown
        expr: up{job="quorate", role!="agent"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A manager is unreachable"
          description: "{{ $labels.instance }} has been unreachable for 1 minute. Check its log and restart it."
      - alert: QuorateAgentDown
        expr: up{job="quorate", role="agent"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "An agent is unreachable"
          description: "{{ $labels.instance }} has been unreachable for 5 minutes. Run 'quorate node ls' and check its log."
      - alert: QuorateTermRising
        expr: delta(quorate_raft_term[15m]) >= 4
        labels: { severity: warning }
        annotations:
          summary: "Leader elections are frequent"
          description: "The Raft term on {{ $labels.instance }} increased by {{ $value }} in 15 minutes. Check for slow disks, CPU contention and network problems."
      - alert: QuorateProposalsFailing
        expr: rate(quorate_raft_proposals_failed_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Writes are failing"
          description: "Writes on {{ $labels.instance }} have been failing for 10 minutes with reason {{ $labels.reason }}."
      - alert: QuorateCommitSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quorate_raft_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Writes are slow"
          description: "The p99 commit latency on {{ $labels.instance }} exceeds 250 ms. Check the managers' disk and network latency."
      - alert: QuorateFsyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quorate_store_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A disk is slow"
          description: "The p99 fsync latency on {{ $labels.instance }} exceeds 500 ms. Move the data directory to a faster, dedicated disk."
      - alert: QuorateTimersTight
        expr: quorate_raft_timer_strain_ratio > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Raft timeouts are too short for the disk or network latency"
          description: "Latency on {{ $labels.instance }} is {{ $value }} times what the {{ $labels.timer }} setting allows, which causes unnecessary elections. Run 'quorate raft status' for the cause and suggested settings."
      - alert: QuorateClockOff
        expr: abs(quorate_raft_clock_offset_seconds) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Manager clocks are skewed"
          description: "The clock of {{ $labels.peer }} is offset by {{ $value }} s from that of {{ $labels.instance }}. Job timers use the leader's clock. Run 'quorate raft status' to find the wrong clock, and synchronize it with NTP."
      - alert: QuorateFollowerLag
        expr: quorate_raft_replication_lag_entries > 10000 and on (instance) quorate_raft_is_leader == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A follower is lagging"
          description: "{{ $labels.peer }} is {{ $value }} log entries behind the leader."
      - alert: QuorateQuorumAtRisk
        expr: quorate_raft_failure_tolerance == 0 and on (instance) quorate_raft_voters > 2 and on (instance) quorate_raft_is_leader == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "One more manager failure will stop all writes"
          description: "The cluster led by {{ $labels.instance }} cannot tolerate another manager failure. Run 'quorate cluster status' and start any unreachable managers."
      - alert: QuorateNodeDown
        # Dropping the instance keeps the alert active across leader changes.
        expr: max without (instance) (quorate_nodes{status="down"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Nodes are down"
          description: "{{ $value }} nodes have been down for 5 minutes. Run 'quorate node ls' to list them."
      - alert: QuorateNodesSuspected
        expr: max without (instance) (quorate_nodes_suspected) > 0
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "Many nodes are silent"
          description: "{{ $value }} nodes are past their lease, and the leader is waiting before it replaces their tasks. Run 'quorate cluster status', and check the network between agents and managers."
      - alert: QuorateDeploymentFailed
        expr: max without (instance) (quorate_deployments{status=~"failed|rolled_back"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Deployments have failed"
          description: "The latest deployment of {{ $value }} jobs has status {{ $labels.status }}. Run 'quorate deployment ls' for the reasons."
      - alert: QuorateDeploymentPaused
        expr: max without (instance) (quorate_deployments{status="paused"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Deployments are paused"
          description: "{{ $value }} deployments have been paused for 15 minutes. Run 'quorate deployment ls', then resume them or roll them back."
      - alert: QuorateTaskRestartLoop
        expr: sum without (instance, role, exported_job) (increase(quorate_task_restarts_total[10m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Tasks keep restarting"
          description: "Run 'quorate ps {{ $labels.namespace }}/{{ $labels.job_name }}' for the reason."
      - alert: QuorateCertificateExpiring
        # Suits the default lifetime of node certificates. Lower the threshold if yours are shorter.
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A certificate expires within 7 days"
          description: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} is about to expire. For node, check the log for renewal errors; for ca, run 'quorate cluster ca rotate'; for api, replace the file."
      - alert: QuorateGatewayCertificateExpiring
        # 14 days, or the last sixth of a short-lived certificate. ACME renews before its last quarter.
        expr: max without (instance) (quorate_gateway_certificate_expiry_timestamp_seconds - time() < clamp_max(quorate_gateway_certificate_lifetime_seconds / 6, 14 * 86400))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A gateway certificate is about to expire"
          description: "The certificate of {{ $labels.host }} in namespace {{ $labels.namespace }} expires soon or has expired. Run 'quorate gateway certificates' for the date and any ACME error. Replace an uploaded one with 'quorate secret rotate'."
      - alert: QuorateGatewayOrdersFailing
        expr: max without (instance) (quorate_gateway_certificate_failed_orders) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "ACME orders are failing"
          description: "No certificate could be obtained for {{ $labels.host }} in namespace {{ $labels.namespace }} for an hour. Run 'quorate gateway certificates' for the error."
      - alert: QuorateStackUnhealthy
        # One alert for both, because a crash loop alternates between them.
        expr: max without (instance, health) (quorate_stack_health{health=~"degraded|down"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A stack is degraded or down"
          description: "Stack {{ $labels.stack }} has been degraded or down for 5 minutes. Run 'quorate status --stack {{ $labels.namespace }}/{{ $labels.stack }}' for the cause and the remedy."
      - alert: QuorateBackupFailed
        expr: quorate_backup_failing == 1
        labels: { severity: warning }
        annotations:
          summary: "A scheduled backup failed"
          description: "The latest backup of {{ $labels.instance }} failed; older ones are kept. Run 'quorate cluster status' for the cause."
      - alert: QuorateBackupStale
        expr: quorate_backup_age_seconds > 2 * quorate_backup_interval_seconds
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Backups are overdue"
          description: "The newest backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old. Check that it has a quorum and that its backup directory responds."
      - alert: QuorateVolumeBackupFailing
        # Long enough for a retry.
        expr: max without (instance) (quorate_volume_backup_failing) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The backups of a volume are failing"
          description: "Older backups of {{ $labels.namespace }}/{{ $labels.volume }} are kept. Run 'quorate volume inspect' for the cause, or 'quorate volume policy ls' for the cluster state."
      - alert: QuorateVolumeBackupOverdue
        # Raise the threshold if a backup takes longer.
        expr: max without (instance) (quorate_volume_backup_overdue_seconds) > 2 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The backup of a volume is overdue"
          description: "A backup of {{ $labels.namespace }}/{{ $labels.volume }} has been due for {{ $value | humanizeDuration }}. Run 'quorate volume transfers', and check that its node is up."
      - alert: QuorateVolumeStandbyStale
        expr: max without (instance) (quorate_volume_standby_age_seconds > 3 * quorate_volume_standby_interval_seconds + 60)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A standby copy is falling behind"
          description: "Promoting the copy of {{ $labels.namespace }}/{{ $labels.volume }} would lose {{ $value | humanizeDuration }} of writes. Run 'quorate volume inspect' for the cause."
