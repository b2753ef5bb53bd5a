# Replica 2. Replace the host names, here and in the certificates. All settings are described in
# docs/config.md.
quorate:
  dataDir: /var/lib/quorate/replica-2
  listen:
    client: 0.0.0.0:13333
    peer: 0.0.0.0:13334
    health: 0.0.0.0:9091
    # The etcd API. It uses the same certificates and roles as the client port.
    etcd: 0.0.0.0:2379
  # The addresses at which clients, data nodes and the other replicas reach this replica.
  advertise:
    client: quorate-2.example.net:13333
    peer: quorate-2.example.net:13334
  # This replica's directory from `quorate certs --per-holder` (docs/tls.md). It enables TLS on the client, etcd and
  # peer ports. Run that command on another machine: no replica needs the CA's key.
  tls:
    certsDir: /etc/quorate/certs/quorate-2.example.net
  # RBAC: maps certificate names to roles.
  # `quorate tokens create` creates tokens as an alternative. docs/security.md describes the roles.
  access:
    enabled: true
    certificates: operator*=operator, writer*=writer, reader*=reader, datanode-*=node
  # A bucket, or a directory shared by all machines. It must be the same for all replicas and data nodes.
  objectStore:
    url: s3://<bucket>/<prefix>
