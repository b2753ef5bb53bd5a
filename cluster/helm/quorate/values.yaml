# Chart values. Two things must be configured before the first install: an object store
# (dataNodes.objectStore or dataNodes.volume) and certificates (tls). docs/helm.md shows both.
image:
  repository: quorate
  tag: "0.3.0"
  pullPolicy: IfNotPresent
  # Secrets for a private registry: [{name: …}]
  pullSecrets: []

replicas:
  # The number of members, best odd. `helm upgrade` adds or removes members to match it; 0 only stops the pods.
  count: 3
  # A pod that has lost its volume, or whose member was removed, joins again as a new member (docs/membership.md).
  autoReplace: true
  # After a lost quorum: the pod that still has its data, and the ID of the lost cluster (docs/helm.md).
  recover:
    pod: ""
    clusterId: ""
  storage:
    size: 20Gi
    className: ""
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
  # Any setting from docs/config.md, as an environment variable, for example
  # QUORATE_RAFT_HEARTBEAT: 50ms
  settings: {}
  # Without a labelSelector, a constraint counts the replicas of this release.
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
  # More environment variables, volumes and mounts, in Kubernetes's format.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

tls:
  # Secret with ca.pem, <pod>.pem and <pod>-key.pem of every replica, client.pem and client-key.pem, datanode.pem
  # and datanode-key.pem. `client` is the operator. Applications use the secret NAME-writer.
  secretName: quorate-tls
  # Generate that secret on install; upgrades keep it. Do not use this with tools that render the chart without
  # cluster access (helm template, Argo CD), which would generate new certificates each time.
  generate: false
  # Set to false to disable TLS and roles on the client and etcd ports: any pod that reaches them has full access.
  # The replicas still use TLS between each other.
  clients: true

etcd:
  # Disables TLS and roles on port 2379 only. Any pod that reaches it can read and write all etcd keys.
  insecure: false

# Makes the replicas the DataCoord of Milvus 2.3.5. cluster/milvus/ has complete values.
milvus:
  # Milvus's etcd.rootPath. Requires dataNodes.count=0, and Milvus's bucket and root path in dataNodes.objectStore.
  rootPath: ""
  # A port without TLS and roles that accepts only the requests of Milvus's components, such as 13335.
  # With 0, Milvus uses the client port, which requires tls.clients=false.
  dataCoordPort: 0
  # Where `quorate sidecar` runs, also without rootPath (docs/sidecar.md).
  # node: this chart runs one on each node, and Milvus connects to the Service RELEASE-sidecar.
  # pod: every Milvus pod has its own. Empty: nowhere, and the loss of a replica's node can stop Milvus.
  sidecar: ""

access:
  # Enables RBAC, and TLS on the data nodes' ports: true, false, or empty to enable them if the secret contains
  # datanode.pem. When rendered without cluster access, empty means true only with tls.generate.
  enabled: ""
  # Maps certificate names to roles. See docs/security.md.
  certificates: client=operator, datanode=node, writer*=writer, reader*=reader

# The service account of all pods, for object stores that authenticate by it. Empty uses the namespace's default.
serviceAccountName: ""

# If set, it replaces the user, group and fsGroup 10001 of all pods. On OpenShift, which assigns them, set
# {runAsNonRoot: true}.
podSecurityContext: {}

# The sidecars of milvus.sidecar=node. Milvus has no etcd on a node without one, so give them Milvus's node selector,
# and a higher priority than other pods.
sidecars:
  podAnnotations: {}
  nodeSelector: {}
  priorityClassName: ""

# The Jobs that change the members. They are scheduled like the replicas.
jobs:
  # A service mesh's proxy can keep a Job from completing: {sidecar.istio.io/inject: "false"}
  podAnnotations: {}

# For az://container/prefix. gs://bucket/prefix needs only serviceAccountName.
azure:
  account: ""
  # If it is not https://ACCOUNT.blob.core.windows.net
  endpoint: ""
  # Secret with accountKey. Empty uses the workload identity of serviceAccountName.
  secretName: ""

# S3 connection settings for data nodes and replicas.
s3:
  # The endpoint of an S3-compatible server other than AWS, such as https://minio.storage:9000
  endpoint: ""
  region: ""
  allowHttp: false
  # Secret with accessKey and secretKey; leave empty if the service account has access to the bucket.
  secretName: ""
  # Secret with ca.crt, if the endpoint's certificate is signed by a private CA.
  caSecretName: ""

# See docs/backup.md.
backup:
  # s3://, az:// or gs://bucket/prefix, with the settings above. Empty disables backups.
  target: ""
  # Secret with backup.key, from `quorate snapshot keygen`. Empty leaves backups unencrypted.
  keySecretName: ""
  # The interval between snapshots, such as 1h, and how many to keep. Empty: the defaults.
  schedule: ""
  keep: ""

dataNodes:
  # Set to 0 when Milvus runs its own data nodes.
  count: 2
  # Where binlogs are stored: s3://, az:// or gs://bucket/prefix, or a directory on the volume below.
  objectStore: ""
  # Instead of a bucket: a volume mounted by all pods. The storage class must support that.
  volume:
    enabled: false
    size: 100Gi
    className: ""
    # [ReadWriteOnce] is sufficient on a single-node cluster.
    accessModes: [ReadWriteMany]
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
  # More environment variables, volumes and mounts, in Kubernetes's format.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# For the Prometheus Operator. `labels` are those by which it selects these objects.
monitoring:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # The alerts cover every release that one Prometheus scrapes, so enable them in only one.
  prometheusRule:
    enabled: false
    labels: {}

# Only replicas can reach the peer port, and only the pods of this release and the `from` entries below the other ports.
networkPolicy:
  enabled: false
  # The client, etcd and DataCoord ports, of the sidecars and data nodes too. Default: the pods of this namespace.
  clients:
    - podSelector: {}
  # The health and metrics ports. Default: all pods.
  metrics:
    - namespaceSelector: {}
