# Values for Quorate's chart: three replicas in place of Milvus's etcd. Name the release `quorate`. See ../README.md.
tls:
  generate: true
# Milvus connects without credentials. Operators keep TLS and roles on port 13333.
etcd:
  insecure: true
milvus:
  # For Milvus's chart. With Milvus Operator, set it to pod.
  sidecar: node
dataNodes:
  count: 0
