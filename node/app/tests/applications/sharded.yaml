# Each program has a database. Its largest table is sharded, and the tables that this one refers to are on every shard.
kind: ShardedDatabase
metadata: {name: store}
spec:
  shards: 2
  replicasPerShard: 0
  databases:
    - {name: dbt}
    - {name: django}
    - {name: flyway}
    - {name: flyway_clean, extensions: [earthdistance, citext]}
    - {name: hibernate}
    - {name: knex}
    - {name: knex_cancel}
    - {name: spring_batch}
  users:
    - {name: dbt, database: dbt}
    - {name: django, database: django}
    - {name: flyway, database: flyway}
    - {name: flyway_clean, database: flyway_clean}
    - {name: hibernate, database: hibernate}
    - {name: knex, database: knex}
    - {name: knex_cancel, database: knex_cancel}
    - {name: spring_batch, database: spring_batch}
  sharding:
    - {table: visit, column: id, hash: {}}
    - {table: all_visits, column: id, hash: {}}
    - {table: polls_choice, column: id, hash: {}}
    - {table: account, column: id, hash: {}}
    - {table: place, column: id, hash: {}}
    - {table: item, column: id, hash: {}}
    - {table: post, column: id, hash: {}}
    - {table: ticket, column: id, hash: {}}
    - {table: payment, column: id, hash: {}}
  referenceTables: [polls_question, brand, author]
