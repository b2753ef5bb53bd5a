# Milvus 2.6 with one Quorate replica in place of etcd. See ../README.md.
name: milvus-quorate-single

services:
  quorate-1:
    extends: {file: ../services.yaml, service: replica}
    build: {context: ../../.., dockerfile: cluster/compose/Dockerfile}
    pull_policy: missing
    command: etcd --data-dir /var/lib/quorate --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://quorate-1:2379
    environment:
      # For `docker compose exec quorate-1 quorate …`.
      QUORATE_ENDPOINTS: quorate-1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: [quorate-1:/var/lib/quorate]

  minio:
    extends: {file: ../services.yaml, service: minio}

  milvus:
    extends: {file: ../services.yaml, service: milvus}
    environment:
      ETCD_ENDPOINTS: quorate-1:2379
      MQ_TYPE: woodpecker
    depends_on:
      quorate-1: {condition: service_healthy}
      minio: {condition: service_healthy}

volumes:
  quorate-1:
  minio:
  milvus:
