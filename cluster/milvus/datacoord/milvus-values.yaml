# Values for Milvus's chart (4.1.15, Milvus 2.3.5), in the namespace of the release `quorate`.
image:
  all:
    tag: v2.3.5
etcd:
  enabled: false
externalEtcd:
  enabled: true
  # The sidecar on each pod's own node.
  endpoints: [quorate-sidecar:2379]
minio:
  enabled: false
# The object store of quorate-values.yaml. Also set accessKey and secretKey.
externalS3:
  enabled: true
  host: minio.storage
  port: 9000
  bucketName: milvus
  rootPath: files
# No pod may start a DataCoord: one on standby ignores SIGTERM.
mixCoordinator:
  enabled: false
dataCoordinator:
  enabled: false
indexCoordinator:
  enabled: false
rootCoordinator:
  enabled: true
queryCoordinator:
  enabled: true
extraConfigFiles:
  user.yaml: |
    etcd:
      rootPath: by-dev
    # A DataCoord that starts by mistake waits on standby.
    dataCoord:
      enableActiveStandby: true
    # Faster failover.
    grpc:
      client:
        initialBackOff: 0.05
        maxBackoff: 0.2
        minResetInterval: 50
        maxMaxAttempts: 300
        keepAliveTimeout: 2000
