# Prometheus alert rules for Ottla. docs/operate/monitoring.md has a runbook for each rule.
# The labels job, cluster and namespace identify a cluster: two clusters must differ in at least one of them.
groups:
  - name: ottla
    rules:
      # The three cases: every target of an Ottla job is down; a cluster whose targets have any job name, or have left
      # service discovery, reported within the last day; no node has been scraped at all.
      - alert: OttlaClusterDown
        expr: >-
          max by (job, cluster, namespace) (up{job=~".*ottla.*"}) == 0
          or (
            max by (job, cluster, namespace) (max_over_time(ottla_controller_known[1d]))
            unless max by (job, cluster, namespace) (ottla_controller_known)
          )
          or (absent_over_time(ottla_controller_known[1d]) unless on () up{job=~".*ottla.*"} == 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node of the cluster can be scraped. The other alerts cannot fire for it.
      - alert: OttlaMetadataWithoutLeader
        expr: max by (job, cluster, namespace) (ottla_controller_known) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No node knows a leader of the metadata with a majority. Topics cannot be changed, and groups may stop.
      - alert: OttlaPartitionsWithoutQuorum
        expr: >-
          max by (job, cluster, namespace) (ottla_partitions_without_quorum)
          + max by (job, cluster, namespace) (ottla_partitions_leaderless) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions take no records: they have no leader, or it has no majority."
      - alert: OttlaBrokerDown
        expr: max by (job, cluster, namespace) (ottla_brokers_down) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} brokers do not answer."
      - alert: OttlaUnderReplicated
        expr: >-
          max by (job, cluster, namespace) (ottla_partitions_under_replicated) > 0
          unless max by (job, cluster, namespace) (ottla_moves) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions have replicas out of sync, and nothing is being moved."
      - alert: OttlaReplicaStopped
        expr: max by (job, cluster, namespace) (ottla_replicas_stopped) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas stopped, or their logs are damaged."
      - alert: OttlaDiskLow
        expr: ottla_storage_disk_state >= 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.instance }} is low. Records are refused when it is full.
      - alert: OttlaDiskFillsUp
        expr: predict_linear(ottla_storage_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within four hours.
      - alert: OttlaSlowDisk
        expr: histogram_quantile(0.99, rate(ottla_storage_fsync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One of a hundred flushes on {{ $labels.instance }} takes {{ $value | humanizeDuration }}.
      - alert: OttlaManyElections
        expr: increase(ottla_raft_elections_total[5m]) > 5 + 0.05 * (ottla_raft_groups_leading + ottla_raft_groups_following)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Leaders change although nobody asked for it, seen by {{ $labels.instance }}.
      - alert: OttlaShortOfProcessor
        expr: histogram_quantile(0.99, rate(ottla_runtime_delay_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Timers on {{ $labels.instance }} are late by {{ $value | humanizeDuration }}. It lacks processor time.
      - alert: OttlaFewFilesLeft
        expr: process_open_fds / process_max_fds > 0.8 and ottla_ready
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the files open that it may."
      - alert: OttlaGroupBehind
        expr: ottla_group_lag_seconds > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Group {{ $labels.group }} is behind in {{ $labels.topic }} by {{ $value | humanizeDuration }}.
      - alert: OttlaMirrorBehind
        expr: >-
          max by (job, cluster, namespace, topic) (ottla_mirror_lag_seconds) > 60
          or max by (job, cluster, namespace, topic) (ottla_mirror_offsets_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The copy of {{ $labels.topic }} is behind its source by {{ $value | humanizeDuration }}.
      - alert: OttlaMirrorDown
        expr: max by (job, cluster, namespace, topic) (ottla_mirror_up) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: No mirror is copying {{ $labels.topic }}. `ottla mirror status` gives the reason.
      - alert: OttlaMirrorMissedRecords
        expr: max by (job, cluster, namespace, topic) (ottla_mirror_missed_records) > 0
        labels: { severity: warning }
        annotations:
          summary: The source of {{ $labels.topic }} removed {{ $value }} records before the mirror could copy them.
      - alert: OttlaCertificateExpires
        expr: ottla_certificate_expires_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ $labels.instance }} is valid for {{ $value | humanizeDuration }} more.
