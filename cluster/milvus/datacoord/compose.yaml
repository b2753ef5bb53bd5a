# Milvus 2.3.5 with three Quorate replicas in place of etcd and the DataCoord. See ../README.md.
name: milvus-quorate-datacoord

x-settings: &settings
  QUORATE_DATADIR: /var/lib/quorate
  QUORATE_CLUSTER_INITIAL: quorate-1:13334,quorate-2:13334,quorate-3:13334
  QUORATE_CLUSTER_AUTOREPLACE: "true"
  QUORATE_MILVUS_ROOTPATH: by-dev
  QUORATE_MILVUS_DATACOORDADDRESS: sidecar:13335
  QUORATE_OBJECTSTORE_URL: s3://milvus/files
  QUORATE_S3_ENDPOINT: http://minio:9000
  QUORATE_S3_ALLOW_HTTP: "true"
  QUORATE_S3_ACCESS_KEY: ${S3_ACCESS_KEY:-minioadmin}
  QUORATE_S3_SECRET_KEY: ${S3_SECRET_KEY:-minioadmin}
  # Milvus sends no credentials, so its two ports have no TLS and roles, and are not published.
  QUORATE_LISTEN_ETCD: 0.0.0.0:2379
  QUORATE_ETCD_INSECURE: "true"
  QUORATE_LISTEN_DATACOORD: 0.0.0.0:13335
  # Operators use port 13333, with TLS and roles.
  QUORATE_ACCESS_ENABLED: "true"
  QUORATE_ACCESS_CERTIFICATES: operator=operator, quorate-?=operator
  QUORATE_TLS_CERTSDIR: /etc/quorate/certs
  # For `docker compose exec quorate-1 quorate …`, with the replica's own certificate.
  QUORATE_ENDPOINTS: quorate-1:13333,quorate-2:13333,quorate-3:13333
  QUORATE_TLS_DIR: /etc/quorate/certs

x-dependencies: &dependencies
  certs: {condition: service_completed_successfully}
  minio: {condition: service_healthy}

services:
  # Creates the CA and the certificates, and gives each holder a volume with only its own.
  certs:
    extends: {file: ../services.yaml, service: quorate}
    build: {context: ../../.., dockerfile: cluster/compose/Dockerfile}
    pull_policy: missing
    # Root, because it gives the new volumes to the image's user.
    user: "0"
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        cd /etc/quorate/certs
        test -e ca.pem || quorate certs --out . --hosts quorate-1,quorate-2,quorate-3 --names localhost,127.0.0.1
        for volume in /holders/*; do
          name=$$(basename "$$volume")
          test -e "$$name.pem" || quorate certs --out . --client "$$name"
          cp ca.pem "$$volume/ca.pem"
          cp "$$name.pem" "$$volume/cert.pem"
          cp "$$name-key.pem" "$$volume/key.pem"
        done
        chown -R 10001:10001 . /holders/*
    volumes:
      - certs:/etc/quorate/certs
      - certs-quorate-1:/holders/quorate-1
      - certs-quorate-2:/holders/quorate-2
      - certs-quorate-3:/holders/quorate-3
      - certs-operator:/holders/operator

  quorate-1:
    extends: {file: ../services.yaml, service: replica}
    command: [server]
    environment:
      <<: *settings
      QUORATE_ADVERTISE_CLIENT: quorate-1:13333
      QUORATE_ADVERTISE_PEER: quorate-1:13334
    ports: ["127.0.0.1:13333:13333"]
    volumes: ["certs-quorate-1:/etc/quorate/certs:ro", quorate-1:/var/lib/quorate]
    depends_on: *dependencies

  quorate-2:
    extends: {file: ../services.yaml, service: replica}
    command: [server]
    environment:
      <<: *settings
      QUORATE_ADVERTISE_CLIENT: quorate-2:13333
      QUORATE_ADVERTISE_PEER: quorate-2:13334
    volumes: ["certs-quorate-2:/etc/quorate/certs:ro", quorate-2:/var/lib/quorate]
    depends_on: *dependencies

  quorate-3:
    extends: {file: ../services.yaml, service: replica}
    command: [server]
    environment:
      <<: *settings
      QUORATE_ADVERTISE_CLIENT: quorate-3:13333
      QUORATE_ADVERTISE_PEER: quorate-3:13334
    volumes: ["certs-quorate-3:/etc/quorate/certs:ro", quorate-3:/var/lib/quorate]
    depends_on: *dependencies

  sidecar:
    extends: {file: ../services.yaml, service: sidecar}
    depends_on:
      quorate-1: {condition: service_healthy}
      quorate-2: {condition: service_healthy}
      quorate-3: {condition: service_healthy}

  minio:
    extends: {file: ../services.yaml, service: minio}

  milvus:
    extends: {file: ../services.yaml, service: milvus}
    # Quorate can be the DataCoord of this release only.
    image: milvusdb/milvus:v2.3.5
    # Standalone Milvus ignores SIGTERM while its own DataCoord is on standby. Its message queue has the unflushed rows.
    stop_signal: SIGKILL
    environment:
      ETCD_ENDPOINTS: sidecar:2379
      ETCD_ROOT_PATH: by-dev
      DATACOORD_ENABLE_ACTIVE_STANDBY: "true"
      # Quorate connects to these roles. On an IPv6-only network, they would advertise 127.0.0.1.
      ROOTCOORD_IP: milvus
      DATANODE_IP: milvus
      INDEXNODE_IP: milvus
      # Faster failover.
      GRPC_CLIENT_INITIAL_BACKOFF: "0.05"
      GRPC_CLIENT_MAX_BACKOFF: "0.2"
      GRPC_CLIENT_MIN_RESET_INTERVAL: "50"
      GRPC_CLIENT_MAX_MAX_ATTEMPTS: "300"
      GRPC_CLIENT_KEEPALIVE_TIMEOUT: "2000"
    depends_on:
      sidecar: {condition: service_healthy}

volumes:
  certs:
  certs-quorate-1:
  certs-quorate-2:
  certs-quorate-3:
  certs-operator:
  quorate-1:
  quorate-2:
  quorate-3:
  minio:
  milvus:
