# Cases for `promtool test rules` that involve several clusters or long outages. alerts.py runs them.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster hides nothing of another one in the same job
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",cluster="a",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_moves{job="ottla",cluster="a",instance="n1"}', values: 4+0x20 }
      - { series: 'ottla_controller_known{job="ottla",cluster="b",instance="n1"}', values: 0+0x20 }
      - { series: 'ottla_partitions_under_replicated{job="ottla",cluster="b",instance="n1"}', values: 2+0x20 }
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="OttlaMetadataWithoutLeader",cluster="b"}', value: 1 }
          - { labels: '{alertname="OttlaUnderReplicated",cluster="b"}', value: 1 }
  - name: a lasting loss fires, and one that replication repairs does not
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_raft_groups_with_lost_entries{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_raft_groups_with_lost_entries{job="ottla",instance="n2"}', values: 0+0x8 1 1 0 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="OttlaReplicaLostRecords",instance="n1"}', value: 1 }]
  - name: a lasting stall fires, and a brief one does not
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_storage_disk_stalled{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_storage_disk_stalled{job="ottla",instance="n2"}', values: 0+0x9 1 0 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="OttlaDiskStalled",instance="n1"}', value: 1 }]
  - name: a difference keeps firing when the leadership moves
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_raft_groups_differing{job="ottla",instance="n1"}', values: 1+0x9 0 }
      - { series: 'ottla_raft_groups_differing{job="ottla",instance="n2"}', values: 0+0x9 1 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="OttlaReplicasDiffer"}', value: 1 }]
  - name: one reachable node is enough, and a cluster without any fires once
    interval: 1m
    input_series:
      - { series: 'up{job="ottla-a",instance="n1"}', values: 1+0x20 }
      - { series: 'up{job="ottla-a",instance="n2"}', values: 0+0x20 }
      - { series: 'ottla_controller_known{job="ottla-a",instance="n1"}', values: 1+0x20 }
      - { series: 'up{job="ottla-b",instance="n1"}', values: 1 1 0+0x18 }
      - { series: 'ottla_controller_known{job="ottla-b",instance="n1"}', values: 1 1 stale }
      - { series: 'up{job="database",instance="n1"}', values: 0+0x20 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OttlaClusterDown",job="ottla-b"}', value: 1 }]
  - name: a cluster whose targets disappear fires under any job name
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="pods",namespace="a",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_controller_known{job="pods",namespace="b",instance="n1"}', values: 1 1 stale }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="OttlaClusterDown",namespace="b"}', value: 1 }]
  - name: a cluster that was never scraped fires
    interval: 1m
    input_series:
      - { series: 'up{job="ottla",instance="n1"}', values: 0+0x20 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OttlaClusterDown",job="ottla"}', value: 1 }]
  - name: rules without any target fire
    interval: 1m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OttlaClusterDown"}', value: 1 }]
  - name: a mirror that stops, lags or misses records fires for that topic alone
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_mirror_up{job="ottla",instance="n1",topic="good"}', values: 1+0x20 }
      - { series: 'ottla_mirror_lag_seconds{job="ottla",instance="n1",topic="good"}', values: 0.2+0x20 }
      - { series: 'ottla_mirror_up{job="ottla",instance="n1",topic="bad"}', values: 0+0x20 }
      - { series: 'ottla_mirror_lag_seconds{job="ottla",instance="n1",topic="bad"}', values: 0+60x20 }
      - { series: 'ottla_mirror_missed_records{job="ottla",instance="n1",topic="bad"}', values: 6+0x20 }
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="OttlaMirrorBehind",topic="bad"}', value: 1 }
          - { labels: '{alertname="OttlaMirrorDown",topic="bad"}', value: 1 }
          - { labels: '{alertname="OttlaMirrorMissedRecords",topic="bad"}', value: 1 }
  - name: a group stays behind while its coordinator moves
    interval: 30s
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x40 }
      - { series: 'ottla_group_lag_seconds{job="ottla",instance="n1",group="g",topic="t"}', values: 700+30x15 stale }
      - { series: 'ottla_group_lag_seconds{job="ottla",instance="n2",group="g",topic="t"}', values: _x17 1210+30x20 }
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="OttlaGroupBehind",group="g"}', value: 1 }
  - name: only an old transaction that withholds offsets fires, once for its topic
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_topic_open_transaction_age_seconds{job="ottla",instance="n1",topic="busy"}', values: 0.1+0x20 }
      - { series: 'ottla_topic_unstable_offsets{job="ottla",instance="n1",topic="busy"}', values: 9000+0x20 }
      - { series: 'ottla_topic_open_transaction_age_seconds{job="ottla",instance="n1",topic="unwritten"}', values: 0+60x20 }
      - { series: 'ottla_topic_unstable_offsets{job="ottla",instance="n1",topic="unwritten"}', values: 0+0x20 }
      - { series: 'ottla_topic_open_transaction_age_seconds{job="ottla",instance="n1",topic="stuck"}', values: 0+60x20 }
      - { series: 'ottla_topic_unstable_offsets{job="ottla",instance="n1",topic="stuck"}', values: 1+0x20 }
      - { series: 'ottla_topic_open_transaction_age_seconds{job="ottla",instance="n2",topic="stuck"}', values: 0+60x20 }
      - { series: 'ottla_topic_unstable_offsets{job="ottla",instance="n2",topic="stuck"}', values: 1+0x20 }
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="OttlaTransactionBlocksConsumers",topic="stuck"}', value: 1 }]
  - name: newly expired records of a queue fire for an hour, and a leader change does not
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x180 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="good"}', values: 0+0x180 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="again"}', values: 7+0x90 9+0x90 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="new"}', values: _x90 3+0x90 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="moved"}', values: 7+0x90 stale }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n2",queue="moved"}', values: _x93 7+0x90 }
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - { labels: '{alertname="OttlaQueueRecordsExpired",queue="again"}', value: 1 }
          - { labels: '{alertname="OttlaQueueRecordsExpired",queue="new"}', value: 1 }
      - expr: ALERTS
        eval_time: 156m
        exp_samples: []
  - name: only dead letters that keep failing fire, once for their queue
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_queue_dead_letter_failing_partitions{job="ottla",instance="n1",queue="brief"}', values: 0+0x8 1 1 0 }
      - { series: 'ottla_queue_dead_letter_failing_partitions{job="ottla",instance="n1",queue="stuck"}', values: 1+0x20 }
      - { series: 'ottla_queue_dead_letter_failing_partitions{job="ottla",instance="n2",queue="stuck"}', values: 2+0x20 }
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="OttlaQueueDeadLettersFailing",queue="stuck"}', value: 1 }]
  - name: a loss after a reset fires although it is below the earlier total, and the reset itself does not
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x240 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="lost"}', values: 50+0x99 0+0x4 3+0x135 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="reset"}', values: 50+0x99 0+0x140 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="partly-reset"}', values: 50+0x99 20+0x140 }
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 104m
        exp_samples: []
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples:
          - { labels: '{alertname="OttlaQueueRecordsExpired",queue="lost"}', value: 1 }
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 160m
        exp_samples:
          - { labels: '{alertname="OttlaQueueRecordsExpired",queue="lost"}', value: 1 }
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 200m
        exp_samples: []
  - name: totals that dip or spike during leader changes and outages never fire
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x240 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="restarts"}', values: 7+0x99 14 7+0x9 2 7+0x49 0 7+0x78 }
      - { series: 'ottla_queue_expired_records{job="ottla",instance="n1",queue="outage"}', values: 7+0x99 2+0x19 7+0x120 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n1",queue="restarts"}', values: 7+0x99 14 7+0x9 2 7+0x49 0 7+0x78 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n1",queue="outage"}', values: 7+0x99 2+0x19 7+0x120 }
    promql_expr_test:
      - expr: count by (queue) (count_over_time(ALERTS{alertstate="firing"}[150m]))
        eval_time: 240m
        exp_samples: []
  - name: records that die fire for an hour, also after a reset
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x240 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n1",queue="good"}', values: 0+0x240 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n1",queue="earlier"}', values: 7+0x240 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n1",queue="dying"}', values: 7+0x99 8+0x140 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n2",queue="dying"}', values: 1+0x240 }
      - { series: 'ottla_queue_failed_records{job="ottla",instance="n1",queue="reset"}', values: 50+0x97 0 0 1+0x140 }
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 105m
        exp_samples:
          - { labels: '{alertname="OttlaQueueRecordsDying",queue="dying"}', value: 1 }
          - { labels: '{alertname="OttlaQueueRecordsDying",queue="reset"}', value: 1 }
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 200m
        exp_samples: []
  - name: only a ready record that stays old fires, once for its queue
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_queue_oldest_ready_age_seconds{job="ottla",instance="n1",queue="busy"}', values: 400+0x20 }
      - { series: 'ottla_queue_oldest_ready_age_seconds{job="ottla",instance="n2",queue="busy"}', values: 400+0x20 }
      - { series: 'ottla_queue_oldest_ready_age_seconds{job="ottla",instance="n1",queue="redriven"}', values: 0+0x12 90000 90060 0+0x5 }
      - { series: 'ottla_queue_oldest_ready_age_seconds{job="ottla",instance="n1",queue="stuck"}', values: 0+60x20 }
      - { series: 'ottla_queue_oldest_ready_age_seconds{job="ottla",instance="n2",queue="stuck"}', values: 300+60x20 }
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="OttlaQueueBehind",queue="stuck"}', value: 1 }
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="OttlaQueueBehind",queue="stuck"}', value: 1 }
  - name: an incomplete dead letter fires for an hour, and a restart does not
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x90 }
      - { series: 'ottla_queue_incomplete_dead_letters_total{job="ottla",instance="n1"}', values: 4+0x4 0+0x85 }
      - { series: 'ottla_queue_incomplete_dead_letters_total{job="ottla",instance="n2"}', values: 0+0x19 1+0x70 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: [{ labels: '{alertname="OttlaQueueDeadLettersIncomplete"}', value: 1 }]
      - expr: ALERTS
        eval_time: 85m
        exp_samples: []
  - name: lasting problems of tiered storage fire across a leader change, and brief ones do not
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x40 }
      - { series: 'ottla_tier_location_unusable{job="ottla",instance="n1"}', values: 1 1 1 0+0x6 1+0x19 0+0x10 }
      - { series: 'ottla_topic_tier_upload_lag_seconds{job="ottla",instance="n1",topic="busy"}', values: 90000 9000 1000 10+0x37 }
      - { series: 'ottla_topic_tier_upload_lag_seconds{job="ottla",instance="n1",topic="stuck"}', values: 0+60x22 stale }
      - { series: 'ottla_topic_tier_upload_lag_seconds{job="ottla",instance="n2",topic="stuck"}', values: _x23 1380+60x6 0+0x10 }
      - { series: 'ottla_topic_tier_unreadable_offsets{job="ottla",instance="n1",topic="lost"}', values: 0+0x19 500+0x9 0+0x10 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="OttlaTierLocationUnusable"}', value: 1 }
          - { labels: '{alertname="OttlaTierUploadsBehind",topic="stuck"}', value: 1 }
          - { labels: '{alertname="OttlaTierUnreadable",topic="lost"}', value: 1 }
      - expr: ALERTS
        eval_time: 35m
        exp_samples: []
  - name: memory is compared with the limit of its own node
    interval: 1m
    input_series:
      - { series: 'ottla_controller_known{job="ottla",instance="n1"}', values: 1+0x20 }
      - { series: 'ottla_node_memory_limit_bytes{job="ottla",instance="n1",source="cgroup"}', values: 1000+0x20 }
      - { series: 'ottla_node_memory_limit_bytes{job="ottla",instance="n2",source="machine"}', values: 8000+0x20 }
      - { series: 'ottla_node_memory_used_bytes{job="ottla",instance="n1"}', values: 950+0x9 700+0x10 }
      - { series: 'ottla_node_memory_used_bytes{job="ottla",instance="n2"}', values: 950+0x20 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="OttlaMemoryNearLimit",instance="n1"}', value: 1 }
      - expr: ALERTS
        eval_time: 15m
        exp_samples: []
