require("ms");
require("http").createServer((_, response) => response.end(`first node ${process.version}`)).listen(process.env.PORT);
