apiVersion: v2
name: quorate
description: A Raft-replicated metadata service for Milvus and a replacement for etcd v3
type: application
version: 0.3.0
appVersion: "0.3.0"
