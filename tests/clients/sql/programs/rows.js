// Prints the tables, and the rows of a query with a time and a key as parameters.
const assert = require("node:assert");
const { Client } = require("pg");

async function main(url, sql, since, key) {
  const client = new Client(url);
  await client.connect();
  const rowsOf = async (text, ...values) => (await client.query({ text, values, rowMode: "array" })).rows;
  for (const names of await rowsOf("select table_schema, table_name from information_schema.tables")) {
    console.log(names.join("."));
  }
  for (const [time, ...values] of await rowsOf(sql, new Date(since), key)) {
    console.log([time / 1000, ...values].join("|"));
  }
  const first = "select min(starts)::int from history.readings where";
  assert.deepEqual(await rowsOf(`${first} starts > $1 and key = any($2::text[])`, 20.5, [key]), [[21]]);
  assert.deepEqual(await rowsOf(`${first} starts = any($1)`, [20.5, 22]), [[22]]);
  await client.end();
}

main(...process.argv.slice(2));
