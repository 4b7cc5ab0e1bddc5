# Prometheus alert rules for Ottla. docs/reference/alerts.md has a runbook for each rule.
# The labels job, cluster and namespace identify a cluster: two clusters must differ in at least one of them.
groups:
  - name: ottla
    rules:
      # Fires in three cases: all targets of a job whose name contains "ottla" are down; a cluster that reported metrics
      # within the last day has stopped, whatever its job name; or no node has been scraped within the last day.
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
          summary: The cluster has no controller. Topics cannot be changed, and consumer groups may stall.
      - alert: OttlaPartitionsWithoutQuorum
        expr: >-
          max by (job, cluster, namespace) (ottla_partitions_without_quorum)
          + max by (job, cluster, namespace) (ottla_partitions_leaderless) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions reject writes because they have no leader or no quorum."
      - alert: OttlaCoordinatorsWithoutQuorum
        expr: >-
          max by (job, cluster, namespace) (ottla_coordinators_without_quorum)
          + max by (job, cluster, namespace) (ottla_coordinators_leaderless) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} group coordinators have no leader or no quorum. Their consumer groups and transactions stall."
      - alert: OttlaBrokerDown
        expr: max by (job, cluster, namespace) (ottla_brokers_down) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} brokers are unreachable."
      - alert: OttlaUnderReplicated
        expr: >-
          max by (job, cluster, namespace) (ottla_partitions_under_replicated) > 0
          unless max by (job, cluster, namespace) (ottla_moves) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions are under-replicated, and no reassignment is in progress."
      - alert: OttlaCoordinatorsUnderReplicated
        expr: >-
          max by (job, cluster, namespace) (ottla_coordinators_under_replicated) > 0
          unless max by (job, cluster, namespace) (ottla_moves) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} group coordinators are under-replicated, and no reassignment is in progress."
      - alert: OttlaReplicaStopped
        expr: max by (job, cluster, namespace) (ottla_replicas_stopped) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas have stopped or have damaged logs."
      - alert: OttlaReplicaLostRecords
        expr: ottla_raft_groups_with_lost_entries > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} lack committed records."
      - alert: OttlaReplicasDiffer
        expr: sum by (job, cluster, namespace) (ottla_raft_groups_differing) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The replicas of {{ $value }} logs differ. Run `ottla cluster compare`."
      - alert: OttlaDiskLow
        expr: ottla_storage_disk_state >= 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Disk space is low on {{ $labels.instance }}. The broker rejects writes when the disk is full.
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
          summary: The p99 flush latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
      - alert: OttlaDiskStalled
        expr: ottla_storage_disk_stalled > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.instance }} completes no writes. Its replicas are out of sync.
      - alert: OttlaManyElections
        expr: increase(ottla_raft_elections_total[5m]) > 5 + 0.05 * (ottla_raft_groups_leading + ottla_raft_groups_following)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Unplanned leader elections are frequent on {{ $labels.instance }}.
      - alert: OttlaShortOfProcessor
        expr: histogram_quantile(0.99, rate(ottla_runtime_delay_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Timers on {{ $labels.instance }} are late by {{ $value | humanizeDuration }}. The process is short of CPU time.
      - alert: OttlaFewFilesLeft
        expr: process_open_fds / process_max_fds > 0.8 and ottla_ready
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open file limit."
      - alert: OttlaMemoryNearLimit
        expr: ottla_node_memory_used_bytes / ignoring (source) ottla_node_memory_limit_bytes >= 0.9
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
      - alert: OttlaLimitNear
        expr: max by (job, cluster, namespace, limit) (ottla_limit_used / ottla_limit_max) >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The limit {{ $labels.limit }} is used to {{ $value | humanizePercentage }}. `ottla cluster health` says what to do.
      - alert: OttlaGroupBehind
        # The series moves with the group's coordinator, which must not restart the alert.
        expr: max by (job, cluster, namespace, group, topic) (max_over_time(ottla_group_lag_seconds[1m])) > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Consumer group {{ $labels.group }} lags on {{ $labels.topic }} by {{ $value | humanizeDuration }}.
      - alert: OttlaTransactionBlocksConsumers
        expr: >-
          max by (job, cluster, namespace, topic) (ottla_topic_open_transaction_age_seconds) > 300
          and sum by (job, cluster, namespace, topic) (ottla_topic_unstable_offsets) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A transaction that has been open for {{ $value | humanizeDuration }} holds back the consumers of {{ $labels.topic }}.
      - alert: OttlaQueueBehind
        expr: max by (job, cluster, namespace, queue) (ottla_queue_oldest_ready_age_seconds) > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The oldest ready record of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}.
      # The totals in this rule and the next move between nodes with the leadership, so increase() does not apply: their sum
      # dips or spikes during a leader change, and falls at a reset. The rules fire unless the sum is what it was an hour ago,
      # or has fallen since then without rising again. The quantile ignores the dips and spikes of that time.
      - alert: OttlaQueueRecordsDying
        expr: >-
          sum by (job, cluster, namespace, queue) (ottla_queue_failed_records) > 0
          unless sum by (job, cluster, namespace, queue) (ottla_queue_failed_records)
          == round(quantile_over_time(0.9, sum by (job, cluster, namespace, queue) (ottla_queue_failed_records)[30m:1m] offset 1h))
          unless (
            sum by (job, cluster, namespace, queue) (ottla_queue_failed_records)
            < round(quantile_over_time(0.9, sum by (job, cluster, namespace, queue) (ottla_queue_failed_records)[30m:1m] offset 1h))
            and sum by (job, cluster, namespace, queue) (ottla_queue_failed_records)
            <= min_over_time(sum by (job, cluster, namespace, queue) (ottla_queue_failed_records)[1h:1m])
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Records of queue {{ $labels.queue }} were rejected or ran out of deliveries, {{ $value }} in total.
      - alert: OttlaQueueRecordsExpired
        expr: >-
          sum by (job, cluster, namespace, queue) (ottla_queue_expired_records) > 0
          unless sum by (job, cluster, namespace, queue) (ottla_queue_expired_records)
          == round(quantile_over_time(0.9, sum by (job, cluster, namespace, queue) (ottla_queue_expired_records)[30m:1m] offset 1h))
          unless (
            sum by (job, cluster, namespace, queue) (ottla_queue_expired_records)
            < round(quantile_over_time(0.9, sum by (job, cluster, namespace, queue) (ottla_queue_expired_records)[30m:1m] offset 1h))
            and sum by (job, cluster, namespace, queue) (ottla_queue_expired_records)
            <= min_over_time(sum by (job, cluster, namespace, queue) (ottla_queue_expired_records)[1h:1m])
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Records were removed before queue {{ $labels.queue }} had processed them, {{ $value }} in total.
      - alert: OttlaQueueDeadLettersFailing
        expr: sum by (job, cluster, namespace, queue) (ottla_queue_dead_letter_failing_partitions) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Queue {{ $labels.queue }} cannot write to its dead-letter topic. `ottla queue describe` gives the reason.
      - alert: OttlaQueueDeadLettersIncomplete
        expr: sum by (job, cluster, namespace) (increase(ottla_queue_incomplete_dead_letters_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: Dead letters were written without their records, which had been removed or were too large.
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
      - alert: OttlaTierLocationUnusable
        expr: ottla_tier_location_unusable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The tier location is unusable on {{ $labels.instance }}. `ottla cluster health` gives the reason.
      - alert: OttlaTierUploadsBehind
        expr: max by (job, cluster, namespace, topic) (ottla_topic_tier_upload_lag_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The uploads of {{ $labels.topic }} are behind by {{ $value | humanizeDuration }}, so its disk usage grows.
      - alert: OttlaTierUnreadable
        expr: sum by (job, cluster, namespace, topic) (ottla_topic_tier_unreadable_offsets) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Objects of {{ $labels.topic }} are missing or damaged. `ottla topic describe` lists their offsets.
      - alert: OttlaCertificateExpires
        expr: ottla_certificate_expires_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: A certificate or CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
      - alert: OttlaCertificateRejected
        expr: ottla_certificate_problems > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The TLS files of {{ $labels.instance }} are faulty. Run `ottla cluster health` before restarting it.
