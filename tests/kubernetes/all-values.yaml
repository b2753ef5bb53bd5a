# Every option of the chart. helm_chart.py adds milvus.rootPath, which excludes data nodes.
image: {tag: 1234567, pullSecrets: [{name: registry}]}
replicas:
  count: 5
  recover: {pod: quorate-1, clusterId: 0123456789abcdef0123456789abcdef}
  storage: {className: fast}
  resources: {limits: {cpu: 2, memory: 4Gi}}
  settings: {QUORATE_RAFT_HEARTBEAT: 50ms}
  extraEnv: [{name: RUST_LOG, value: info}]
  extraVolumes: [{name: extra, configMap: {name: extra}}]
  extraVolumeMounts: [{name: extra, mountPath: /extra}]
  podAnnotations: {example.com/team: search}
  nodeSelector: {pool: metadata}
  tolerations: [{key: dedicated, operator: Exists}]
  priorityClassName: quorate
tls: {generate: true}
etcd: {insecure: true}
milvus: {dataCoordPort: 13335, sidecar: node}
access: {enabled: true}
serviceAccountName: quorate
podSecurityContext: {runAsUser: 1000680000}
sidecars: {podAnnotations: {example.com/team: search}, nodeSelector: {pool: metadata}, priorityClassName: quorate}
jobs: {podAnnotations: {example.com/team: search}}
azure: {account: quorate, endpoint: "https://quorate.blob.example"}
s3: {endpoint: "https://minio.storage:9000", region: local, allowHttp: true, secretName: s3, caSecretName: s3-ca}
backup: {target: "s3://backups/quorate", keySecretName: backup-key, schedule: 1h, keep: 24}
dataNodes:
  volume: {enabled: true, className: shared}
  extraEnv: [{name: RUST_LOG, value: info}]
  extraVolumes: [{name: extra, configMap: {name: extra}}]
  extraVolumeMounts: [{name: extra, mountPath: /extra}]
  podAnnotations: {example.com/team: search}
  nodeSelector: {pool: metadata}
  tolerations: [{key: dedicated, operator: Exists}]
  priorityClassName: quorate
monitoring:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true, labels: {release: prometheus}}
networkPolicy: {enabled: true}
