// A shop in Node with a small pool, and no retry. With the argument "migrate", it makes its table.
// The database needs 0.4 s on average for a page or an order, so the pool limits the site.
const { createHash, randomUUID } = require("node:crypto");
const { createServer } = require("node:http");
const { buffer, text } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");
const { Pool } = require("pg");

// RFC 6455, section 1.3.
const WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const pool = new Pool({ connectionString: process.env.DATABASE_URL, max: 4 });
pool.on("error", (error) => console.error(error.message));

async function ask(statement, ...values) {
  const { rows } = await pool.query(statement, values);
  return rows.map((row) => row.text).join("\n");
}

async function render(request, response) {
  const [, kind, number] = request.url.split("/");
  response.setHeader("Content-Type", kind === "assets" ? "text/css" : "text/html");
  switch (kind) {
    case "product":
      return ask("SELECT repeat('a product ', 400) AS text FROM pg_sleep($1)", 0.3 + 0.05 * (number % 5));
    case "login":
      response.setHeader("Set-Cookie", `session=${randomUUID()}; Path=/; HttpOnly`);
      return "";
    case "order":
      if (!request.headers.cookie?.includes("session=")) throw new Error("not logged in");
      return ask("INSERT INTO orders (text) SELECT $1::text FROM pg_sleep(0.4)", await text(request));
    case "orders":
      return ask("SELECT text FROM orders");
    case "report":
      return ask("SELECT pg_sleep(8)");
    case "wait":
      return sleep(1000 * number, "");
    case "upload":
      return String((await buffer(request)).length);
    case "assets":
    case "healthz":
      return "p {}";
    default:
      response.statusCode = 404;
      return "";
  }
}

function answer(request, response) {
  render(request, response).then(
    (body) => response.end(body),
    (error) => response.writeHead(500).end(error.message),
  );
}

function acceptWebSocket(request, socket) {
  const accept = createHash("sha1").update(request.headers["sec-websocket-key"] + WEBSOCKET_GUID).digest("base64");
  socket.on("error", () => socket.destroy()).on("end", () => socket.destroy()).resume();
  socket.write("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n");
  socket.write(`Sec-WebSocket-Accept: ${accept}\r\n\r\n`);
}

if (process.argv[2] === "migrate") {
  pool.query("CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, text text)").then(() => pool.end());
} else {
  createServer(answer).on("upgrade", acceptWebSocket).listen(process.env.PORT, process.env.HOST);
}
