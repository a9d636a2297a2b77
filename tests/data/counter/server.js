// Counts its visitors in the cache, which it reaches without TLS and without a user name.
const { createServer } = require("node:http");
const Redis = require("ioredis");

const cache = new Redis(process.env.CACHE_URL, { commandTimeout: 2000 });
cache.on("error", (error) => console.error(error.message));

createServer(async (request, response) => {
  try {
    const visits = request.url === "/healthz" ? 0 : await cache.incr("visits");
    response.end(JSON.stringify({ node: process.version, visits }));
  } catch (error) {
    response.writeHead(500).end(error.message);
  }
}).listen(process.env.PORT, process.env.HOST);
