databases: [{name: node_postgres}]
sharding: [{table: node_pages, column: id, hash: {}}]
