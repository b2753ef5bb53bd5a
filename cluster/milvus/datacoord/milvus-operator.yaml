# Milvus 2.3.5 for Milvus Operator, with the release `quorate` in the namespace `milvus` in place of etcd and the DataCoord.
apiVersion: milvus.io/v1beta1
kind: Milvus
metadata:
  name: milvus
  namespace: milvus
spec:
  mode: cluster
  components:
    image: milvusdb/milvus:v2.3.5
    # Separate coordinators instead of mixCoord, whose DataCoord would wait on standby and ignore SIGTERM.
    dataCoord: {replicas: 0}
    indexCoord: {replicas: 0}
    env:
      # Overrides the endpoints below, which the Operator still needs for its own checks.
      - {name: ETCD_ENDPOINTS, value: "127.0.0.1:2379"}
    # The default probe only connects, so it misses a process that has lost its session and does not exit.
    probes:
      livenessProbe:
        httpGet: {path: /healthz, port: 9091}
        periodSeconds: 10
        timeoutSeconds: 10
        failureThreshold: 6
        terminationGracePeriodSeconds: 10
    proxy: &component
      replicas: 1
      sidecars:
        - name: quorate-sidecar
          # The image of Quorate's chart.
          image: registry.example.net/quorate:0.3.0
          args: [sidecar, "--endpoints=quorate-0.quorate-peers:2379,quorate-1.quorate-peers:2379,quorate-2.quorate-peers:2379"]
          resources:
            requests: {cpu: 50m, memory: 32Mi}
          # Milvus needs it until its own shutdown is complete.
          lifecycle:
            preStop:
              exec:
                command: [bash, -c, "while (: </dev/tcp/127.0.0.1/9091); do sleep 1; done"]
    rootCoord: *component
    queryCoord: *component
    dataNode: *component
    indexNode: *component
    queryNode: *component
  dependencies:
    etcd:
      external: true
      # With the namespace, because the Operator checks them from its own.
      endpoints: [quorate-0.quorate-peers.milvus:2379, quorate-1.quorate-peers.milvus:2379, quorate-2.quorate-peers.milvus:2379]
    # The object store of quorate-values.yaml. The secret has the keys `accesskey` and `secretkey`.
    storage:
      external: true
      type: S3
      endpoint: minio.storage:9000
      secretRef: milvus-s3
  config:
    etcd:
      rootPath: by-dev
    minio:
      bucketName: milvus
      rootPath: files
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
