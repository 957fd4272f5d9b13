exports.up = async (knex) => {
  await knex.schema.alterTable("post", (table) => table.renameColumn("name", "title"));
  await knex.schema.alterTable("post", (table) => {
    table.string("title", 80).notNullable().alter();
    table.integer("likes").notNullable().defaultTo(1).index();
  });
};

exports.down = (knex) =>
  knex.schema.alterTable("post", (table) => {
    table.dropColumn("likes");
    table.renameColumn("title", "name");
  });
