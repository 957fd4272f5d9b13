"""Uses asyncpg's default pool, which resets each connection that is returned to it."""

import asyncio

import asyncpg


async def visit(pool, number):
    async with pool.acquire() as connection:
        memory = await connection.fetchval("SHOW work_mem")
        await connection.execute(f"SET work_mem = '{10 + number}MB'")
        await connection.execute("SELECT pg_advisory_lock($1)", number % 3)
        async with connection.transaction():
            rows = [(10 * number + at, ["a", str(at)]) for at in range(5)]
            await connection.executemany("INSERT INTO asyncpg_visits VALUES ($1, $2)", rows)
        sql = "SELECT tags, current_setting('work_mem') FROM asyncpg_visits WHERE id = $1"
        return memory, tuple(await connection.fetchrow(sql, 10 * number + 1))


async def main():
    async with asyncpg.create_pool() as pool:
        await pool.execute("CREATE TABLE asyncpg_visits (id bigint PRIMARY KEY, tags text[])")
        print(await asyncio.gather(*(visit(pool, number) for number in range(20))))
        locks = "SELECT count(*) FROM pg_locks JOIN pg_database ON oid = database WHERE locktype = 'advisory'"
        print(await pool.fetchval(f"{locks} AND datname = current_database()"))
        async with pool.acquire() as connection, connection.transaction():
            cursor = connection.cursor("SELECT id, tags FROM asyncpg_visits", prefetch=7)
            print(sorted([tuple(row) async for row in cursor]))


asyncio.run(main())
