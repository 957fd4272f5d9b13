apiVersion: v2
name: quartet
description: An operator for distributed data systems. SyncCluster (locks, queues and a cache on Raft), StorageCluster (replicated files), GaleraCluster (multi-master MariaDB) and ShardedDatabase (sharded PostgreSQL).
type: application
version: 0.8.0
# The images' default tag.
appVersion: "0.8.0"
# The operator and its CRDs are tested on this version; older ones may lack CEL functions that the CRDs use.
kubeVersion: ">=1.33.0-0"
keywords: [operator, raft, locks, queues, cache, files, mariadb, galera, postgresql, sharding]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Basic Install
