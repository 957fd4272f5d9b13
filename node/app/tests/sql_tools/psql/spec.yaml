databases: [{name: psql}]
sharding: [{table: notes, column: id, hash: {}}]
