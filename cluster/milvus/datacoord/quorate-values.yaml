# Values for Quorate's chart: three replicas in place of etcd and the DataCoord of Milvus 2.3.5. Name the release `quorate`.
# See ../README.md.
tls:
  generate: true
# Milvus connects to ports 2379 and 13335 without credentials. Operators keep TLS and roles on port 13333.
etcd:
  insecure: true
milvus:
  rootPath: by-dev
  dataCoordPort: 13335
  # For Milvus's chart. With Milvus Operator, set it to pod.
  sidecar: node
dataNodes:
  count: 0
  # Milvus's bucket and root path.
  objectStore: s3://milvus/files
s3:
  endpoint: http://minio.storage:9000
  allowHttp: true
  secretName: quorate-s3
