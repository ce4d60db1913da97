# Alerts for a Prometheus that scrapes the members in a job whose name contains "quorate".
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job=~".*quorate.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: docs/runbook.md#member-down
      # A replica that is not running may have no scrape target, so the other members report it.
      - alert: QuorateVotersMissing
        expr: max by (job) (quorate_voters_wanted) - max by (job) (quorate_voters_reached) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} lacks {{ $value }} of its voters"
          runbook: docs/runbook.md#member-down
      # Service discovery can remove the targets of stopped members, so the rule remembers the job for an hour.
      - alert: QuorateClusterDown
        expr: group by (job) (last_over_time(up{job=~".*quorate.*"}[1h])) unless on (job) up == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No member of {{ $labels.job }} answers"
          runbook: docs/runbook.md#cluster-down
      - alert: QuorateNoQuorum
        expr: quorate_has_leader == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no contact with a quorum"
          runbook: docs/runbook.md#lost-quorum
      - alert: QuorateLeaderChangesOften
        expr: increase(quorate_leader_changes_total[15m]) > 4
        for: 0s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen more than four new leaders in 15 minutes"
          runbook: docs/runbook.md#frequent-elections
      - alert: QuorateFollowerLags
        expr: quorate_follower_lag > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.member }} is {{ $value }} entries behind the leader"
          runbook: docs/runbook.md#lagging-follower
      - alert: QuorateCallsFail
        expr: >-
          sum by (job, instance) (rate(grpc_server_handled_total{job=~".*quorate.*",
            grpc_code=~"Unavailable|DeadlineExceeded|Internal|DataLoss|Unknown"}[5m]))
          > 0.05 * sum by (job, instance) (rate(grpc_server_handled_total{job=~".*quorate.*"}[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot serve more than 5 % of its calls"
          runbook: docs/runbook.md#failing-calls
      - alert: QuorateOverloaded
        expr: rate(quorate_requests_refused_total[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing {{ $labels.kind }}s because of its load"
          runbook: docs/runbook.md#clients-are-refused
      - alert: QuorateLimitNearlyReached
        expr: quorate_saturation_ratio{resource=~".*_connections|.*_queue|(client|peer|lease|watch)_memory|leases|sessions|watches"} > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is above 90 % of its limit on {{ $labels.resource }}"
          runbook: docs/runbook.md#limit-nearly-reached
      - alert: QuorateDiskFull
        expr: quorate_disk_low == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} lacks disk space for writes"
          runbook: docs/runbook.md#full-disk
      - alert: QuorateIndexNearlyFull
        expr: quorate_index_memory_bytes > 0.8 * quorate_index_memory_max_bytes
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has used 80 % of its memory for keys"
          runbook: docs/runbook.md#full-index
      - alert: QuorateMemberDiverged
        expr: quorate_diverged_members > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} and another member have different data: save every member's data first"
          runbook: docs/runbook.md#diverged-member
      - alert: QuorateConflict
        expr: quorate_conflict == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports a conflict ({{ $labels.cause }}): see its log, and delete no data"
          runbook: docs/runbook.md#conflict
      - alert: QuorateMemberSick
        expr: quorate_sick == 1
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.cause }} of {{ $labels.instance }} is stuck, or much slower than in the other members"
          runbook: docs/runbook.md#sick-member
      - alert: QuorateDiskSlow
        expr: histogram_quantile(0.99, rate(quorate_stage_seconds_bucket{stage="log_sync"}[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs more than 100 ms to sync its log"
          runbook: docs/runbook.md#slow-disk
      - alert: QuorateBackupFailed
        expr: increase(quorate_backups_failed_total[1h]) > 0
        for: 0s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not make a periodic backup"
          runbook: docs/runbook.md#back-up
      - alert: QuorateCertificateExpiresSoon
        expr: quorate_certificate_expiry_time_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.port }} certificate of {{ $labels.instance }} expires within 14 days"
          runbook: docs/runbook.md#replace-certificates
      - alert: QuorateCaExpiresSoon
        expr: quorate_ca_expiry_time_seconds - time() < 30 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A CA that the {{ $labels.port }} port of {{ $labels.instance }} trusts expires within 30 days"
          runbook: docs/runbook.md#replace-certificates
      - alert: QuorateCertificateExpired
        expr: quorate_certificate_expiry_time_seconds < time()
        for: 0s
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.port }} certificate of {{ $labels.instance }} has expired"
          runbook: docs/runbook.md#replace-certificates
      - alert: QuorateReadLeaseStalls
        expr: increase(quorate_read_lease_stalls_total[15m]) > 2
        for: 0s
        labels: { severity: warning }
        annotations:
          summary: "Writes on {{ $labels.instance }} keep waiting for members with local reads"
          runbook: docs/runbook.md#writes-wait-for-a-read-lease
      - alert: QuorateLoginsFail
        expr: sum by (job, instance) (rate(quorate_logins_total{result=~"failed|limited"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing logins"
          runbook: docs/runbook.md#failing-logins
      - alert: QuorateAuditLinesLost
        expr: increase(quorate_audit_lines_total{result="lost"}[15m]) > 0
        for: 0s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost lines of its audit log"
          runbook: docs/runbook.md#lost-audit-lines
