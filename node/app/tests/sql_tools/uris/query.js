const { Client } = require("pg");

const [connectionString, text] = process.argv.slice(2);
const client = new Client({ connectionString });
client.connect().then(async () => {
  const { rows } = await client.query({ text, rowMode: "array" });
  console.log(rows[0][0]);
  await client.end();
});
