# The conditions on which etcd is usually alerted, over etcd's metric names, with windows of seconds instead of minutes.
groups:
  - name: etcd
    rules:
      - alert: NoLeader
        expr: etcd_server_has_leader == 0
        # Longer than a member without a leader takes to close its client connections.
        for: 12s
      - alert: MemberDown
        expr: up == 0
        for: 2s
      - alert: MemberUnreachable
        expr: sum by (To) (rate(etcd_network_peer_sent_failures_total[8s])) > 0.01
        for: 2s
      - alert: LeaderChanges
        expr: max(increase(etcd_server_leader_changes_seen_total[15s])) >= 3
      - alert: SlowFsync
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[8s])) > 0.5
        for: 2s
      - alert: FailedRequests
        expr: >-
          sum by (instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{
            grpc_code=~"DataLoss|DeadlineExceeded|FailedPrecondition|Internal|ResourceExhausted|Unavailable|Unknown"
          }[8s]))
          / sum by (instance, grpc_service, grpc_method) (rate(grpc_server_handled_total[8s])) > 0.05
        for: 2s
      - alert: QuotaLow
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.95
        for: 2s
