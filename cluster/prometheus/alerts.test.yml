# Series that must trigger each alert, and series that must trigger none: `make alerts-test`.
rule_files:
  - alerts.yml
evaluation_interval: 1m

tests:
  - name: A cluster that is well
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: '1x900'}
      - {series: 'up{job="quorate-datanodes", instance="d"}', values: '1x900'}
      - {series: 'quorate_has_leader{instance="a"}', values: '1x900'}
      - {series: 'quorate_ready{instance="a"}', values: '1x900'}
      - {series: 'quorate_alarm{instance="a", alarm="disk-low"}', values: '0x900'}
      - {series: 'quorate_alarm{instance="a", alarm="few-data-nodes"}', values: '0x900'}
      - {series: 'quorate_task_panics_total{instance="a", task="gc"}', values: '2x900'}
      - {series: 'quorate_disk_free_bytes{instance="a"}', values: '90000000000-1000x900'}
      - {series: 'quorate_snapshot_failures_total{instance="a"}', values: '0x900'}
      - {series: 'quorate_snapshot_saved_timestamp_seconds{instance="a"}', values: '0+60x900'}
      - {series: 'milvus_datacoord_datanode_num{instance="a"}', values: '2x900'}
      - {series: 'milvus_datacoord_collection_num{instance="a"}', values: '3x900'}
      - {series: 'milvus_datacoord_leader_ready_seconds_count{instance="a"}', values: '1x900'}
      - {series: 'milvus_datacoord_channel_checkpoint_unix_seconds{instance="a", channel_name="c"}', values: '0+60x900'}
      - {series: 'milvus_datacoord_compaction_task_num{instance="a", state="pending"}', values: '50x900'}
      - {series: 'milvus_datacoord_compaction_task_num{instance="a", state="failed"}', values: '1x900'}
      - {series: 'milvus_datacoord_compaction_task_num{instance="a", state="completed"}', values: '0+9x900'}
      - {series: 'milvus_datacoord_task_count{instance="a", task_state="Failed"}', values: '0x900'}
      - {series: 'milvus_datacoord_flush_latency_bucket{instance="a", le="1"}', values: '0+10x900'}
      - {series: 'milvus_datacoord_flush_latency_bucket{instance="a", le="+Inf"}', values: '0+10x900'}
      - {series: 'milvus_datacoord_raft_propose_latency_ms_bucket{instance="a", le="10"}', values: '0+900x900'}
      - {series: 'milvus_datacoord_raft_propose_latency_ms_bucket{instance="a", le="+Inf"}', values: '0+900x900'}
      - {series: 'quorate_requests_total{instance="a", method="KV/Put", code="OK"}', values: '0+600x900'}
      - {series: 'quorate_requests_total{instance="a", method="KV/Put", code="Unavailable"}', values: '0+6x900'}
      - {series: 'quorate_requests_total{instance="a", method="KV/Put", code="PermissionDenied"}', values: '0+600x900'}
      - {series: 'quorate_request_seconds_bucket{instance="a", method="KV/Put", le="0.01"}', values: '0+600x900'}
      - {series: 'quorate_request_seconds_bucket{instance="a", method="KV/Put", le="+Inf"}', values: '0+600x900'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 15h}

  - name: All replicas are gone, and Prometheus has nothing but their absence
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="a"}', values: '0x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader"}', value: 1}
          - {labels: '{alertname="QuorateReplicaDown"}', value: 1}

  - name: One of two clusters is gone, and the other one is well
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", cluster="one", instance="a"}', values: '1x20'}
      - {series: 'quorate_has_leader{cluster="one", instance="a"}', values: '1x20'}
      - {series: 'up{job="quorate", cluster="two", instance="b"}', values: '1x5 0x15'}
      - {series: 'quorate_has_leader{cluster="two", instance="b"}', values: '1x5 stale'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader", cluster="two"}', value: 1}
          - {labels: '{alertname="QuorateReplicaDown", cluster="two"}', value: 1}

  - name: One of two clusters does no work, and the other one is well
    interval: 1m
    input_series:
      - {series: 'quorate_has_leader{cluster="one", instance="a"}', values: '1x1000'}
      - {series: 'quorate_has_leader{cluster="two", instance="b"}', values: '1x1000'}
      - {series: 'milvus_datacoord_datanode_num{cluster="one", instance="a"}', values: '2x1000'}
      - {series: 'milvus_datacoord_datanode_num{cluster="two", instance="b"}', values: '0x1000'}
      - {series: 'milvus_datacoord_collection_num{cluster="one", instance="a"}', values: '3x1000'}
      - {series: 'milvus_datacoord_collection_num{cluster="two", instance="b"}', values: '3x1000'}
      - {series: 'quorate_snapshot_saved_timestamp_seconds{cluster="one", instance="a"}', values: '0+60x1000'}
      - {series: 'quorate_snapshot_saved_timestamp_seconds{cluster="two", instance="b"}', values: '60x1000'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 15h
        exp_samples:
          - {labels: '{alertname="QuorateNoDataNode", cluster="two"}', value: 1}
          - {labels: '{alertname="QuorateSnapshotOld", cluster="two"}', value: 1}

  - name: A replica without a leader
    interval: 1m
    input_series:
      - {series: 'quorate_has_leader{instance="a"}', values: '0x10'}
      - {series: 'quorate_ready{instance="a"}', values: '0x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader"}', value: 1}
          - {labels: '{alertname="QuorateReplicaNotReady"}', value: 1}

  - name: What replicas say of themselves
    interval: 1m
    input_series:
      - {series: 'quorate_has_leader{instance="a"}', values: '1x900'}
      - {series: 'quorate_alarm{instance="a", alarm="disk-low"}', values: '0x500 1x400'}
      - {series: 'quorate_task_panics_total{instance="a", task="gc"}', values: '0x880 1x20'}
      - {series: 'quorate_disk_free_bytes{instance="a"}', values: '9000000000-10000000x900'}
      - {series: 'quorate_snapshot_failures_total{instance="a"}', values: '0x880 1x20'}
      - {series: 'quorate_snapshot_saved_timestamp_seconds{instance="a"}', values: '60x900'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15h
        exp_samples:
          - {labels: '{alertname="QuorateAlarm"}', value: 1}
          - {labels: '{alertname="QuorateTaskPanicked"}', value: 1}
          - {labels: '{alertname="QuorateDiskFills"}', value: 1}
          - {labels: '{alertname="QuorateSnapshotFailed"}', value: 1}
          - {labels: '{alertname="QuorateSnapshotOld"}', value: 1}

  - name: Work that gets nowhere
    interval: 1m
    input_series:
      - {series: 'quorate_has_leader{instance="a"}', values: '1x120'}
      - {series: 'quorate_alarm{instance="a", alarm="few-data-nodes"}', values: '1x120'}
      - {series: 'up{job="quorate-datanodes", instance="d"}', values: '0x120'}
      - {series: 'milvus_datacoord_datanode_num{instance="a"}', values: '0x120'}
      - {series: 'milvus_datacoord_collection_num{instance="a"}', values: '3x120'}
      - {series: 'milvus_datacoord_leader_ready_seconds_count{instance="a"}', values: '0x60 0+1x60'}
      - {series: 'milvus_datacoord_channel_checkpoint_unix_seconds{instance="a", channel_name="c"}', values: '60x120'}
      - {series: 'milvus_datacoord_compaction_task_num{instance="a", state="pending", type="mix"}', values: '30x120'}
      - {series: 'milvus_datacoord_compaction_task_num{instance="a", state="pending", type="merge"}', values: '30x120'}
      - {series: 'milvus_datacoord_compaction_task_num{instance="a", state="timeout", type="mix"}', values: '11x120'}
      - {series: 'milvus_datacoord_task_count{instance="a", task_state="Failed"}', values: '1x120'}
      - {series: 'milvus_datacoord_flush_latency_bucket{instance="a", le="60"}', values: '0x120'}
      - {series: 'milvus_datacoord_flush_latency_bucket{instance="a", le="300"}', values: '0+10x120'}
      - {series: 'milvus_datacoord_flush_latency_bucket{instance="a", le="+Inf"}', values: '0+10x120'}
      - {series: 'milvus_datacoord_raft_propose_latency_ms_bucket{instance="a", le="500"}', values: '0x120'}
      - {series: 'milvus_datacoord_raft_propose_latency_ms_bucket{instance="a", le="1000"}', values: '0+900x120'}
      - {series: 'milvus_datacoord_raft_propose_latency_ms_bucket{instance="a", le="+Inf"}', values: '0+900x120'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="QuorateNoDataNode"}', value: 1}
          - {labels: '{alertname="QuorateDataNodeDown"}', value: 1}
          - {labels: '{alertname="QuorateFewDataNodes"}', value: 1}
          - {labels: '{alertname="QuorateLeaderMoves"}', value: 1}
          - {labels: '{alertname="QuorateCheckpointOld"}', value: 1}
          - {labels: '{alertname="QuorateCompactionsPile"}', value: 1}
          - {labels: '{alertname="QuorateCompactionsFail"}', value: 1}
          - {labels: '{alertname="QuorateIndexBuildFailed"}', value: 1}
          - {labels: '{alertname="QuorateFlushesSlow"}', value: 1}
          - {labels: '{alertname="QuorateLogSlow"}', value: 1}

  - name: Requests that fail or are slow
    interval: 1m
    input_series:
      - {series: 'quorate_has_leader{instance="a"}', values: '1x60'}
      - {series: 'quorate_requests_total{instance="a", method="KV/Txn", code="OK"}', values: '0+600x60'}
      - {series: 'quorate_requests_total{instance="a", method="KV/Txn", code="Unavailable"}', values: '0+60x60'}
      - {series: 'quorate_requests_total{instance="a", method="KV/Range", code="OK"}', values: '0+60000x60'}
      - {series: 'quorate_request_seconds_bucket{instance="a", method="KV/Range", le="0.5"}', values: '0x60'}
      - {series: 'quorate_request_seconds_bucket{instance="a", method="KV/Range", le="1"}', values: '0+600x60'}
      - {series: 'quorate_request_seconds_bucket{instance="a", method="KV/Range", le="+Inf"}', values: '0+600x60'}
    promql_expr_test:
      - expr: count by (alertname, method) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QuorateRequestsFail", method="KV/Txn"}', value: 1}
          - {labels: '{alertname="QuorateEtcdRequestsSlow", method="KV/Range"}', value: 1}

  - name: A quota is nearly full, and then full
    interval: 1m
    input_series:
      - {series: 'quorate_has_leader{instance="a"}', values: '1x20'}
      - {series: 'quorate_alarm{instance="a", alarm="quota-low"}', values: '1x9 0x10'}
      - {series: 'quorate_alarm{instance="a", alarm="quota-full"}', values: '0x9 1x10'}
    promql_expr_test:
      - expr: count by (alertname, alarm) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="QuorateAlarm", alarm="quota-low"}', value: 1}
      - expr: count by (alertname, alarm) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="QuorateAlarm", alarm="quota-full"}', value: 1}
