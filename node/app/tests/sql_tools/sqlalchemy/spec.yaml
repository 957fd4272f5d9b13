databases: [{name: sqlalchemy}]
sharding:
  - {table: account, column: id, hash: {}}
  - {table: entry, column: account_id, hash: {}}
  - {table: token, column: id, hash: {}}
