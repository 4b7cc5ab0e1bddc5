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
        eval_time: 152m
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
