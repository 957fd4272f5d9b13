databases: [{name: asyncpg}]
sharding: [{table: asyncpg_visits, column: id, hash: {}}]
