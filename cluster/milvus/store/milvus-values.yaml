# Values for Milvus's chart with Milvus 2.6, in the namespace of the release `quorate`.
etcd:
  enabled: false
externalEtcd:
  enabled: true
  # The sidecar on each pod's own node.
  endpoints: [quorate-sidecar:2379]
