databases: [{name: jdbc}]
sharding: [{table: jdbc_pages, column: id, hash: {}}]
