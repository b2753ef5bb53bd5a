# Alerts for Quorate. docs/metrics.md describes them; `make alerts-test` tests them.
#
# Alerts are per cluster: prometheus.yml gives the replicas of a cluster the same `cluster` label.
groups:
  - name: quorate-now
    rules:
      - alert: QuorateNoLeader
        # If all replicas are down, `up` is the only remaining series.
        expr: >-
          max by (cluster) (quorate_has_leader) == 0
          or max by (cluster) (up{job="quorate"}) == 0
          or (absent(quorate_has_leader) unless on () up{job="quorate"})
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: No leader{{ with $labels.cluster }} in cluster {{ . }}{{ end }}
          description: Writes are rejected and reads are stale. `quorate status` shows the cause and which replicas are down.

      - alert: QuorateReplicaDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The replica at {{ $labels.instance }} is unreachable
          description: It is down, or Prometheus cannot reach it. Another failure may cost the cluster its quorum.

      - alert: QuorateReplicaNotReady
        expr: quorate_ready == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The replica at {{ $labels.instance }} is running but not ready
          description: Its /readyz endpoint gives the reason.

      - alert: QuorateAlarm
        expr: max by (cluster, alarm) (quorate_alarm{alarm!="few-data-nodes"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Alarm {{ $labels.alarm }} is active{{ with $labels.cluster }} in cluster {{ . }}{{ end }}
          description: "`quorate status` shows the details. See docs/troubleshooting.md."

      - alert: QuorateRequestsFail
        # Other codes, such as NotFound and PermissionDenied, are caused by the client.
        expr: >-
          sum by (cluster, method) (rate(quorate_requests_total{code=~"Unknown|DeadlineExceeded|ResourceExhausted|Internal|Unavailable|DataLoss"}[5m]))
          / sum by (cluster, method) (rate(quorate_requests_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | humanizePercentage }} of the {{ $labels.method }} requests fail{{ with $labels.cluster }} in cluster {{ . }}{{ end }}'
          description: quorate_requests_total shows the status codes and the replicas. Run `quorate status`.

      - alert: QuorateTaskPanicked
        expr: sum by (cluster, instance, task) (increase(quorate_task_panics_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: The background task {{ $labels.task }} on {{ $labels.instance }} panicked
          description: The task was restarted. Please report this bug with the panic message from the log.

      - alert: QuorateNoDataNode
        expr: max by (cluster) (milvus_datacoord_datanode_num) == 0 and max by (cluster) (milvus_datacoord_collection_num) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No data node is registered{{ with $labels.cluster }} in cluster {{ . }}{{ end }}
          description: New rows are not being stored. `quorate nodes list` shows the known data nodes.

      - alert: QuorateDataNodeDown
        expr: up{job="quorate-datanodes"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The data node at {{ $labels.instance }} is unreachable
          description: It is down, or Prometheus cannot reach it. Its channels move to other nodes. `quorate nodes list` shows the active ones.

      - alert: QuorateFewDataNodes
        expr: max by (cluster) (quorate_alarm{alarm="few-data-nodes"}) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Too few data nodes are available{{ with $labels.cluster }} in cluster {{ . }}{{ end }}
          description: Compaction is paused until more are available. `quorate status` lists the missing nodes.

  - name: quorate-work
    rules:
      - alert: QuorateFlushesSlow
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(milvus_datacoord_flush_latency_bucket[10m]))) > 60
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: P99 flush latency{{ with $labels.cluster }} in cluster {{ . }}{{ end }} is {{ $value | humanizeDuration }}
          description: Check the data nodes and the object store. `quorate channels list` shows what is blocking progress.

      - alert: QuorateCheckpointOld
        expr: time() - min by (cluster) (milvus_datacoord_channel_checkpoint_unix_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A channel checkpoint{{ with $labels.cluster }} in cluster {{ . }}{{ end }} is {{ $value | humanizeDuration }} old
          description: Later rows are not durable yet, so writers must retain them. `quorate channels list` shows what is blocking progress.

      - alert: QuorateCompactionsPile
        expr: sum by (cluster) (milvus_datacoord_compaction_task_num{state="pending"}) > 50
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} compactions{{ with $labels.cluster }} of cluster {{ . }}{{ end }} are waiting for a data node"
          description: Add data nodes, or give them more slots (dataCoord.compaction.workerMaxParallelTaskNum).

      - alert: QuorateCompactionsFail
        expr: sum by (cluster) (milvus_datacoord_compaction_task_num{state=~"failed|timeout"}) > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} compactions{{ with $labels.cluster }} of cluster {{ . }}{{ end }} failed recently"
          description: "`quorate compactions list --all` shows why."

      - alert: QuorateIndexBuildFailed
        expr: sum by (cluster) (milvus_datacoord_task_count{task_state="Failed"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} index builds{{ with $labels.cluster }} of cluster {{ . }}{{ end }} failed permanently"
          description: Readers search these segments without an index. Drop the index and create it again.

  - name: quorate-trend
    rules:
      - alert: QuorateDiskFills
        # Requires an hour of samples; less is too little to extrapolate a day from.
        expr: predict_linear(quorate_disk_free_bytes[6h], 24 * 3600) < 256 * 1024 * 1024 and quorate_disk_free_bytes offset 1h
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day
          description: Below quorate.disk.readOnlyBelow the cluster rejects writes.

      - alert: QuorateLogSlow
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(milvus_datacoord_raft_propose_latency_ms_bucket[5m]))) > 500
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: P99 Raft proposal latency{{ with $labels.cluster }} in cluster {{ . }}{{ end }} is {{ $value }} ms
          description: Compare quorate_raft_log_witness_seconds across the replicas; it measures disk sync latency.

      - alert: QuorateEtcdRequestsSlow
        expr: histogram_quantile(0.99, sum by (cluster, method, le) (rate(quorate_request_seconds_bucket{method=~"KV/(Range|Put|DeleteRange|Txn)"}[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: P99 latency of {{ $labels.method }}{{ with $labels.cluster }} in cluster {{ . }}{{ end }} is {{ $value | humanizeDuration }}
          description: Check quorate_queue_delay_seconds for a lack of CPU, and quorate_raft_log_witness_seconds for a slow disk.

      - alert: QuorateLeaderMoves
        expr: sum by (cluster) (increase(milvus_datacoord_leader_ready_seconds_count[1h])) > 3
        labels:
          severity: warning
        annotations:
          summary: The leader{{ with $labels.cluster }} of cluster {{ . }}{{ end }} changed {{ $value | humanize }} times within an hour
          description: Check for slow disks, overloaded hosts and network problems. A rolling restart also changes the leader.

      - alert: QuorateSnapshotFailed
        expr: increase(quorate_snapshot_failures_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: A scheduled snapshot could not be saved
          description: The leader's log says why.

      - alert: QuorateSnapshotOld
        expr: time() - max by (cluster) (quorate_snapshot_saved_timestamp_seconds) > 12 * 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The newest scheduled snapshot{{ with $labels.cluster }} of cluster {{ . }}{{ end }} is {{ $value | humanizeDuration }} old
          description: The threshold assumes a quorate.snapshot.schedule of 6 h. Set it to twice your interval.
