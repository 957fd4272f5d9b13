// Reads 80 MB with pg-cursor, from one shard and from both, and leaves a cursor unfinished.
const { Client } = require("pg");
const Cursor = require("pg-cursor");

async function summary(client, sql, values) {
  const cursor = client.query(new Cursor(sql, values));
  const seen = { parts: 0, ids: 0, letters: 0, tags: 0 };
  for (let rows; (rows = await cursor.read(7)).length > 0; seen.parts++) {
    for (const row of rows) {
      seen.ids += row.id;
      seen.letters += row.body.length;
      seen.tags += row.tags.length;
    }
  }
  await cursor.close();
  return seen;
}

async function main() {
  const client = new Client();
  await client.connect();
  await client.query("CREATE TABLE node_pages (id int PRIMARY KEY, tags text[])");
  for (let id = 1; id <= 80; id++) {
    await client.query("INSERT INTO node_pages VALUES ($1, $2)", [id, ["a", "b c"].slice(id % 2)]);
  }
  const pages = "SELECT id, tags, repeat('x', 1000000) AS body FROM node_pages";
  console.log(await summary(client, pages));
  console.log(await summary(client, `${pages}, generate_series(1, 80) WHERE id = $1`, [3]));

  const unfinished = client.query(new Cursor("SELECT id, tags FROM node_pages ORDER BY id DESC"));
  console.log(await unfinished.read(3));
  await unfinished.close();
  console.log((await client.query("SELECT count(*) FROM node_pages")).rows);
  await client.end();
}

main();
