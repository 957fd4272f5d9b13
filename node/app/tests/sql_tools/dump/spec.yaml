databases: [{name: dump}, {name: dump_restored, extensions: [pg_trgm]}]
sharding:
  - {table: customers, column: id, hash: {}}
  - {table: purchases, column: customer, hash: {}}
  - {table: visits, column: page, hash: {}}
  - {table: payments, column: customer, hash: {}}
referenceTables: [countries]
