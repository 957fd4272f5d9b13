databases: [{name: pgbench}]
sharding:
  - {table: pgbench_accounts, column: aid, hash: {}}
  - {table: pgbench_tellers, column: tid, hash: {}}
  - {table: pgbench_history, column: aid, hash: {}}
