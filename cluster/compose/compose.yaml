# Three replicas and two data nodes on one machine, over TLS:
#   docker compose -f cluster/compose/compose.yaml up --build
#   docker compose -f cluster/compose/compose.yaml run --rm cli status
# Objects are stored in a volume. To use a bucket instead, set these variables, in the environment or in an .env
# file in this directory: OBJECT_STORE=s3://bucket/prefix, QUORATE_S3_ENDPOINT (unless on AWS), QUORATE_S3_REGION,
# QUORATE_S3_ACCESS_KEY, QUORATE_S3_SECRET_KEY.
name: quorate

# Only `certs` builds it: parallel builds of one tag can fail.
x-image: &image
  image: quorate
  pull_policy: never

# S3 connection settings; empty when using the volume.
x-s3: &s3
  QUORATE_S3_ENDPOINT: ${QUORATE_S3_ENDPOINT:-}
  QUORATE_S3_REGION: ${QUORATE_S3_REGION:-}
  QUORATE_S3_ACCESS_KEY: ${QUORATE_S3_ACCESS_KEY:-}
  QUORATE_S3_SECRET_KEY: ${QUORATE_S3_SECRET_KEY:-}
  QUORATE_S3_ALLOW_HTTP: ${QUORATE_S3_ALLOW_HTTP:-false}

# Also for `docker compose exec quorate-1 quorate …`.
x-operator: &operator
  QUORATE_ENDPOINTS: quorate-1:13333,quorate-2:13333,quorate-3:13333
  QUORATE_TLS_CA: /etc/quorate/certs/ca.pem
  QUORATE_TLS_CERT: /etc/quorate/certs/client-1.pem
  QUORATE_TLS_KEY: /etc/quorate/certs/client-1-key.pem

x-server: &server
  <<: [*s3, *operator]
  QUORATE_LISTEN_ETCD: 0.0.0.0:2379
  QUORATE_CLUSTER_AUTOREPLACE: "true"
  # RBAC: maps certificate names to roles. See docs/security.md.
  QUORATE_ACCESS_ENABLED: "true"
  QUORATE_ACCESS_CERTIFICATES: client-*=operator, writer*=writer, reader*=reader, datanode-*=node

x-client: &client
  <<: [*s3, *operator]
  QUORATE_OBJECT_STORE: ${OBJECT_STORE:-/var/lib/quorate-objects}

x-replica: &replica
  <<: *image
  command: [server]
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    certs:
      condition: service_completed_successfully

x-datanode: &datanode
  <<: *image
  command: [datanode]
  restart: unless-stopped
  stop_grace_period: 30s
  volumes:
    - certs:/etc/quorate/certs:ro
    - objects:/var/lib/quorate-objects
  depends_on:
    certs:
      condition: service_completed_successfully

services:
  # Runs once to create the CA and all certificates.
  certs:
    image: quorate
    build:
      context: ../..
      dockerfile: cluster/compose/Dockerfile
    entrypoint: [/bin/sh, -c]
    command:
      - >-
        test -e /etc/quorate/certs/ca.pem ||
        quorate certs --out /etc/quorate/certs
        --hosts quorate-1,quorate-2,quorate-3 --names localhost,127.0.0.1
        --clients 1 --client datanode-1 --client datanode-2
    volumes:
      - certs:/etc/quorate/certs

  quorate-1:
    <<: *replica
    hostname: quorate-1
    ports: ["127.0.0.1:13333:13333", "127.0.0.1:2379:2379", "127.0.0.1:9091:9091"]
    environment:
      <<: *server
      QUORATE_DATADIR: /var/lib/quorate
      QUORATE_OBJECTSTORE_URL: ${OBJECT_STORE:-/var/lib/quorate-objects}
      QUORATE_ADVERTISE_CLIENT: quorate-1:13333
      QUORATE_ADVERTISE_PEER: quorate-1:13334
      QUORATE_PEER_TLS_CERT: /etc/quorate/certs/quorate-1.pem
      QUORATE_PEER_TLS_KEY: /etc/quorate/certs/quorate-1-key.pem
      QUORATE_PEER_TLS_CA: /etc/quorate/certs/ca.pem
      QUORATE_CLIENT_TLS_CERT: /etc/quorate/certs/quorate-1.pem
      QUORATE_CLIENT_TLS_KEY: /etc/quorate/certs/quorate-1-key.pem
      QUORATE_CLIENT_TLS_CA: /etc/quorate/certs/ca.pem
    volumes:
      - certs:/etc/quorate/certs:ro
      - replica-1:/var/lib/quorate
      - objects:/var/lib/quorate-objects

  quorate-2:
    <<: *replica
    hostname: quorate-2
    environment:
      <<: *server
      QUORATE_DATADIR: /var/lib/quorate
      QUORATE_OBJECTSTORE_URL: ${OBJECT_STORE:-/var/lib/quorate-objects}
      QUORATE_ADVERTISE_CLIENT: quorate-2:13333
      QUORATE_ADVERTISE_PEER: quorate-2:13334
      QUORATE_PEER_TLS_CERT: /etc/quorate/certs/quorate-2.pem
      QUORATE_PEER_TLS_KEY: /etc/quorate/certs/quorate-2-key.pem
      QUORATE_PEER_TLS_CA: /etc/quorate/certs/ca.pem
      QUORATE_CLIENT_TLS_CERT: /etc/quorate/certs/quorate-2.pem
      QUORATE_CLIENT_TLS_KEY: /etc/quorate/certs/quorate-2-key.pem
      QUORATE_CLIENT_TLS_CA: /etc/quorate/certs/ca.pem
    volumes:
      - certs:/etc/quorate/certs:ro
      - replica-2:/var/lib/quorate
      - objects:/var/lib/quorate-objects

  quorate-3:
    <<: *replica
    hostname: quorate-3
    environment:
      <<: *server
      QUORATE_DATADIR: /var/lib/quorate
      QUORATE_OBJECTSTORE_URL: ${OBJECT_STORE:-/var/lib/quorate-objects}
      QUORATE_ADVERTISE_CLIENT: quorate-3:13333
      QUORATE_ADVERTISE_PEER: quorate-3:13334
      QUORATE_PEER_TLS_CERT: /etc/quorate/certs/quorate-3.pem
      QUORATE_PEER_TLS_KEY: /etc/quorate/certs/quorate-3-key.pem
      QUORATE_PEER_TLS_CA: /etc/quorate/certs/ca.pem
      QUORATE_CLIENT_TLS_CERT: /etc/quorate/certs/quorate-3.pem
      QUORATE_CLIENT_TLS_KEY: /etc/quorate/certs/quorate-3-key.pem
      QUORATE_CLIENT_TLS_CA: /etc/quorate/certs/ca.pem
    volumes:
      - certs:/etc/quorate/certs:ro
      - replica-3:/var/lib/quorate
      - objects:/var/lib/quorate-objects

  # Forms the cluster, or makes these replicas its members.
  init:
    <<: *image
    command: member apply --members quorate-1:13334=quorate-1:13333,quorate-2:13334=quorate-2:13333,quorate-3:13334=quorate-3:13333
    restart: on-failure
    environment: *operator
    volumes:
      - certs:/etc/quorate/certs:ro
    depends_on: [quorate-1, quorate-2, quorate-3]

  datanode-1:
    <<: *datanode
    hostname: datanode-1
    environment:
      <<: *client
      QUORATE_DATANODE_LISTEN: 0.0.0.0:21124
      QUORATE_DATANODE_HEALTH_LISTEN: 0.0.0.0:21125
      QUORATE_DATANODE_ADVERTISE: datanode-1:21124
      QUORATE_DATANODE_TLS: "true"
      QUORATE_TLS_CERT: /etc/quorate/certs/datanode-1.pem
      QUORATE_TLS_KEY: /etc/quorate/certs/datanode-1-key.pem

  datanode-2:
    <<: *datanode
    hostname: datanode-2
    environment:
      <<: *client
      QUORATE_DATANODE_LISTEN: 0.0.0.0:21124
      QUORATE_DATANODE_HEALTH_LISTEN: 0.0.0.0:21125
      QUORATE_DATANODE_ADVERTISE: datanode-2:21124
      QUORATE_DATANODE_TLS: "true"
      QUORATE_TLS_CERT: /etc/quorate/certs/datanode-2.pem
      QUORATE_TLS_KEY: /etc/quorate/certs/datanode-2-key.pem

  # The command line, for `run --rm cli …`.
  cli:
    <<: *image
    profiles: [cli]
    environment: *client
    volumes:
      - certs:/etc/quorate/certs:ro
      - objects:/var/lib/quorate-objects

volumes:
  certs:
  replica-1:
  replica-2:
  replica-3:
  objects:
