# Milvus 2.6 with three Quorate replicas in place of etcd. See ../README.md.
name: milvus-quorate

x-settings: &settings
  ETCD_DATA_DIR: /var/lib/quorate
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: quorate-1=http://quorate-1:2380,quorate-2=http://quorate-2:2380,quorate-3=http://quorate-3:2380
  QUORATE_CLUSTER_AUTOREPLACE: "true"
  # For `docker compose exec quorate-1 quorate …`.
  QUORATE_ENDPOINTS: quorate-1:2379,quorate-2:2379,quorate-3:2379

services:
  quorate-1:
    extends: {file: ../services.yaml, service: replica}
    build: {context: ../../.., dockerfile: cluster/compose/Dockerfile}
    pull_policy: missing
    command: etcd --name quorate-1 --advertise-client-urls http://quorate-1:2379
    environment: *settings
    ports: ["127.0.0.1:2379:2379"]
    volumes: [quorate-1:/var/lib/quorate]

  quorate-2:
    extends: {file: ../services.yaml, service: replica}
    command: etcd --name quorate-2 --advertise-client-urls http://quorate-2:2379
    environment: *settings
    volumes: [quorate-2:/var/lib/quorate]

  quorate-3:
    extends: {file: ../services.yaml, service: replica}
    command: etcd --name quorate-3 --advertise-client-urls http://quorate-3:2379
    environment: *settings
    volumes: [quorate-3:/var/lib/quorate]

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
    environment:
      ETCD_ENDPOINTS: sidecar:2379
      MQ_TYPE: woodpecker
    depends_on:
      sidecar: {condition: service_healthy}
      minio: {condition: service_healthy}

volumes:
  quorate-1:
  quorate-2:
  quorate-3:
  minio:
  milvus:
