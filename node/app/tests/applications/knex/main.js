// Migrates tables that have rows, uses them, and takes the migration back.
const connection = process.env.DATABASE_URL;
const knex = require("knex")({ client: connection.startsWith("mysql") ? "mysql2" : "pg", connection });

async function main() {
  await knex.migrate.up();
  await knex("author").insert([{ name: "ada" }, { name: "bob" }]);
  const authors = await knex("author").orderBy("name").pluck("id");
  await knex("post").insert(Array.from({ length: 20 }, (_, n) => ({ name: `post ${n}`, author_id: authors[n % 2] })));

  await knex.migrate.latest();
  await knex("author").insert({ name: "ada" }).onConflict("name").ignore();
  await knex.transaction(async (transaction) => {
    const ids = await transaction("post").where({ author_id: authors[0] }).forUpdate().pluck("id");
    await transaction("post").whereIn("id", ids).increment("likes", 2);
  });
  const likes = await knex("post")
    .join("author", "author.id", "post.author_id")
    .groupBy("author.name")
    .orderBy("author.name")
    .select("author.name")
    .sum({ likes: "likes" });

  await knex.migrate.rollback();
  const [{ posts }] = await knex("post").count({ posts: "name" });
  console.log("result:", ...likes.flatMap(Object.values).map(String), String(posts), await knex.migrate.currentVersion());
}

main().finally(() => knex.destroy());
