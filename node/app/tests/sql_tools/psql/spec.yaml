databases: [{name: psql}]
sharding: [{table: memos, column: id, hash: {}}, {table: happenings, column: id, hash: {}}]
