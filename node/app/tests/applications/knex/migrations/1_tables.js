exports.up = (knex) =>
  knex.schema
    .createTable("author", (table) => {
      table.increments();
      table.string("name").notNullable().unique();
    })
    .createTable("post", (table) => {
      table.increments();
      table.string("name", 20);
      table.integer("author_id").unsigned().references("author.id");
      table.timestamps(true, true);
    });

exports.down = (knex) => knex.schema.dropTable("post").dropTable("author");
