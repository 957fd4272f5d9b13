// Each INSERT waits for another transaction's row until Knex cancels it. None may commit when that row is gone.
const knex = require("knex")({ client: "pg", connection: process.env.DATABASE_URL });

async function main() {
  await knex.schema.createTable("ticket", (table) => {
    table.integer("id").primary();
    table.specificType("number", "serial");
  });

  const errors = new Set();
  const connection = await knex.client.acquireConnection();
  for (let id = 1; id <= 6; id++) {
    const holder = await knex.transaction();
    await holder("ticket").insert({ id });

    // With and without a value of the sequence.
    for (const row of [{ id }, { id, number: 0 }]) {
      const insert = knex("ticket").connection(connection).insert(row).timeout(500, { cancel: true });
      errors.add(await insert.then(() => "none", (error) => error.name));
      // The driver sends this only when the INSERT has ended.
      await connection.query("SELECT 1");
    }
    await holder.rollback();
  }
  await knex.client.releaseConnection(connection);

  const [{ count }] = await knex("ticket").count();
  console.log("result:", ...errors, count);
}

main().finally(() => knex.destroy());
