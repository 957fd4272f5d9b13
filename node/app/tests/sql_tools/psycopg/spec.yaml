databases: [{name: psycopg}]
sharding:
  - {table: reading, column: sensor, range: [{shard: 0, to: 10}, {shard: 1, from: 10}]}
  - {table: sensor, column: id, hash: {}}
