// client.js PORT: as client.py, with node-postgres. Statements in transactions are named, and the others are not.
const { createHash } = require("crypto");
const { createInterface } = require("readline");
const { Client } = require("pg");

async function main() {
  const password = process.env.DB_PASSWORD;
  const client = new Client({ host: "127.0.0.1", port: process.argv[2], user: "app", password });
  await client.connect();
  for await (const line of createInterface({ input: process.stdin })) {
    const [text, number, inTransaction] = JSON.parse(line);
    const name = inTransaction ? createHash("sha1").update(text).digest("hex") : undefined;
    try {
      if (inTransaction) await client.query("BEGIN");
      const { rows } = await client.query({ text, name, values: [number], rowMode: "array" });
      if (inTransaction) await client.query("COMMIT");
      console.log(rows.length ? String(rows[0][0]) : "none");
    } catch (error) {
      console.log(`error: ${error.message}`);
    }
  }
  await client.end();
}

main();
