// Notes in Node, as most people write it: a pool without a listener for errors, and no retry.
// With the argument "migrate", it makes its table.
const { createServer } = require("node:http");
const { text } = require("node:stream/consumers");
const { Pool } = require("pg");

const pool = new Pool({ connectionString: process.env.DATABASE_URL });

async function ask(request) {
  if (request.url === "/healthz") return { rows: [] };
  if (request.method === "POST") return pool.query("INSERT INTO notes (text) VALUES ($1)", [await text(request)]);
  if (request.url === "/all") return pool.query("SELECT text FROM notes");
  return pool.query("SELECT text FROM notes ORDER BY id DESC LIMIT 1");
}

function answer(request, response) {
  ask(request).then(
    ({ rows }) => response.end(rows.map((row) => row.text).join("\n")),
    (error) => response.writeHead(500).end(error.message),
  );
}

if (process.argv[2] === "migrate") {
  pool.query("CREATE TABLE IF NOT EXISTS notes (id bigserial PRIMARY KEY, text text)").then(() => pool.end());
} else {
  createServer(answer).listen(process.env.PORT, process.env.HOST);
}
